package fetcher

import (
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/batch"
)

var errDeposed = errors.New("the local leader epoch has changed")

// localLog implements mirror.LocalLog. Its state is a snapshot from when partition.log was called.
type localLog struct {
	copier  replica.Copier
	state   mirror.LogState
	blocked error // why the log refuses appends now; nil if it takes them
}

// log returns the partition's local log. It fails if this broker no longer leads the partition in
// the same epoch, or if the log is offline.
func (p *partition) log() (*localLog, error) {
	copier := replica.CopierOf(p.local)
	s, err := copier.State()
	if err != nil {
		return nil, err
	}
	if errors.As(s.Blocked, new(*replica.AwaitsArchiveError)) { // the leader still lacks archived records
		return nil, s.Blocked
	}
	if s.Epoch != p.epoch {
		return nil, errDeposed
	}
	c := &p.local.Settings().Log
	return &localLog{copier: copier, blocked: s.Blocked, state: mirror.LogState{
		Start: s.Start, End: s.End, HighWatermark: s.HighWatermark, LastEpoch: int32(s.LastEpoch),
		Compacted: c.Compact, DeleteRetention: c.DeleteRetention,
	}}, nil
}

func (l *localLog) State() mirror.LogState     { return l.state }
func (l *localLog) Last() (batch.Batch, error) { return l.copier.Last() }
func (l *localLog) LastAppend() time.Time      { return l.copier.LastAppend() }

func (l *localLog) EndOf(epoch int32) (found int32, end int64, err error) {
	e, err := l.copier.EndOf(metadata.LeaderEpoch(epoch))
	return e.Epoch, e.End, err
}
