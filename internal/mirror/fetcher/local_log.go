package fetcher

import (
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/batch"
)

var errDeposed = errors.New("the local leader epoch has changed")

// localLog implements mirror.LocalLog. Its state is a snapshot from when partition.log was called.
type localLog struct {
	local    *replica.Partition
	ingester replica.Ingester
	state    mirror.LogState
	blocked  error // why the log currently rejects appends; nil if it accepts them
}

// log returns the partition's local log. It fails if this broker no longer leads the partition in
// the same epoch, or if the log is offline.
func (p *partition) log() (*localLog, error) {
	ingester := replica.AsIngester(p.local)
	s, err := ingester.State()
	if err != nil {
		return nil, err
	}
	if errors.As(s.Blocked, new(*replica.ArchiveCatchUpError)) { // the leader is still missing archived records
		return nil, s.Blocked
	}
	if s.Epoch != p.epoch {
		return nil, errDeposed
	}
	ends, err := p.local.OffsetBounds(p.epoch)
	if err != nil {
		return nil, err
	}
	c := &p.local.Settings().Log
	retention := mirror.Retention{Age: -1, Bytes: -1}
	if c.Delete {
		retention = mirror.Retention{Age: c.RetentionAge, Bytes: c.RetentionBytes}
	}
	var fork metadata.DivergencePoint
	adopted := p.topic.view.Load().mirrored.Adopted
	if int(p.key.index) < len(adopted.DivergencePoints) {
		fork = adopted.DivergencePoints[p.key.index]
	}
	return &localLog{local: p.local, ingester: ingester, blocked: s.Blocked, state: mirror.LogState{
		Start: s.Start, End: s.End, HighWatermark: s.HighWatermark, LastEpoch: int32(s.LastEpoch),
		Compacted: c.Compact, DeleteRetention: c.DeleteRetention, Retention: retention, Bytes: s.Bytes,
		Stable: ends.Stable, StaleKeyRisk: mirror.StaleKeyRiskOf(p.storedState()), Fork: fork,
		CompactedTo: mirror.CompactedTo(s.CompactedTo, adopted), Holes: ingester.DiscardedRange(), Corrupt: ingester.IsCorrupt(),
	}}, nil
}

func (l *localLog) State() mirror.LogState     { return l.state }
func (l *localLog) Last() (batch.Batch, error) { return l.ingester.LastBatch() }
func (l *localLog) LastAppend() time.Time      { return l.ingester.LastAppendTime() }

func (l *localLog) BatchAt(offset int64) (batch.Batch, error) { return l.ingester.BatchAt(offset) }

func (l *localLog) EndOf(epoch int32) (found int32, end int64, err error) {
	e, err := l.ingester.EndOffsetForEpoch(metadata.LeaderEpoch(epoch))
	return e.Epoch, e.End, err
}

func (l *localLog) OpenTxns() (open []mirror.OpenTxn, err error) {
	producers, err := l.local.Producers()
	for _, p := range producers {
		if p.TxnFirst >= 0 {
			open = append(open, mirror.OpenTxn{ProducerID: p.ID, First: p.TxnFirst})
		}
	}
	return open, err
}

// pageBytes is how much one read of a mirror.LogPage asks for.
const pageBytes = 1 << 20

func (l *localLog) Read(from int64, committed bool) (mirror.LogPage, error) {
	res, err := l.local.Read(replica.ReadRequest{
		From: from, MaxBytes: pageBytes, WholeFirst: true, ReadCommitted: committed, CurrentEpoch: -1, FetchedEpoch: -1,
	})
	if err != nil {
		return mirror.LogPage{}, err
	}
	defer res.Slice.Release()
	page := mirror.LogPage{Start: res.LogStart, HighWatermark: res.HighWatermark}
	for _, t := range res.Aborted {
		page.Aborted.Add(t.ProducerID, t.First)
	}
	if res.Slice.Len() == 0 && res.Pending == nil {
		page.EmptyTo = res.HighWatermark
		if committed {
			page.EmptyTo = res.StableOffset
		}
	}
	page.Records, err = res.Slice.Append(nil)
	return page, err
}
