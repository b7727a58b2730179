package replica

import (
	"errors"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// Problem describes an unhealthy replica on this broker. One of the fields after Partition is set.
type Problem struct {
	Topic     string
	Partition int32

	Corruption     *commitlog.Corruption     // the log's data is corrupt
	OpenErr        error                     // the log cannot be opened, for a reason other than corruption
	Differs        *DivergentRange           // the log differs from the leader's
	AheadOfLeader  *DivergentRange           // the replica keeps committed records that its leader is missing
	CleanupBlocked *commitlog.CleanupBlocker // retention or compaction of the log is blocked
	AwaitsArchive  *ArchiveCatchUpError      // the elected leader must first catch up with the archive
}

// Problems lists the problems of all replicas on this broker.
func (s *Set) Problems() (all []Problem) {
	for p := range s.partitions {
		all = append(all, p.problems()...)
	}
	return all
}

// OfflineCount counts the replicas on this broker that cannot be served, and returns the cause for
// one of them.
func (s *Set) OfflineCount() (n int, cause error) {
	for p := range s.partitions {
		if p.Offline() {
			n, cause = n+1, p.role.Load().err
		}
	}
	return n, cause
}

func (p *Partition) problems() (all []Problem) {
	add := func(t Problem) {
		t.Topic, t.Partition = p.Topic(), p.index
		all = append(all, t)
	}
	if d := p.DivergentRange(); d != nil {
		add(Problem{Differs: d})
	}
	if d := p.diagnostics.aheadOfLeader.Load(); d != nil {
		add(Problem{AheadOfLeader: d})
	}
	if e := p.archiveWaitError(); e != nil {
		add(Problem{AwaitsArchive: e})
	}
	switch err, corruption := p.role.Load().err, p.corruption(); {
	case corruption != nil:
		add(Problem{Corruption: corruption})
	case p.epochAheadError() != nil:
		add(Problem{OpenErr: p.epochAheadError()})
	case p.log == nil && p.Offline():
		add(Problem{OpenErr: err})
	case p.logLoadError() != nil:
		add(Problem{OpenErr: p.logLoadError()})
	case p.log != nil && err == nil && p.log.CleanupBlocker() != nil:
		add(Problem{CleanupBlocked: p.log.CleanupBlocker()})
	}
	return all
}

// corruption returns what is known to be corrupt in the replica's log, or nil. If the corruption
// has prevented the log from opening or loading, the result has no offsets.
func (p *Partition) corruption() *commitlog.Corruption {
	if p.log != nil {
		if d := p.log.KnownCorruption(); d != nil {
			return d
		}
	}
	for _, err := range [...]error{p.role.Load().err, p.logLoadError()} {
		if err != nil && errors.As(err, new(*files.CorruptError)) {
			return &commitlog.Corruption{Err: err}
		}
	}
	return nil
}

// epochAheadError returns the error of a log whose leader epochs lie above the partition's, or nil.
func (p *Partition) epochAheadError() *commitlog.EpochAheadError {
	e, _ := errors.AsType[*commitlog.EpochAheadError](errors.Join(p.role.Load().err, p.logLoadError()))
	return e
}

// logLoadError returns the error of an idle log that was not loaded when the broker started, and
// that failed to load at its first use. Such a log rejects all requests until a restart.
func (p *Partition) logLoadError() error {
	if p.log == nil {
		return nil
	}
	err := p.log.Err()
	if errors.Is(err, commitlog.ErrClosed) || errors.As(err, new(*files.OfflineError)) {
		return nil
	}
	return err
}
