package replica

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// failureCheckInterval is how often the set checks for replicas that cannot be served or written.
const failureCheckInterval = time.Second

// partitionsPerCheckInterval slows the periodic check on a healthy broker, which waits one
// failureCheckInterval for every partitionsPerCheckInterval partitions in the cluster. A log that
// fails triggers a check immediately.
const partitionsPerCheckInterval = 5000

// handleFailedReplicas is the loop that handles replicas whose logs cannot be served or written.
// The controller does not notice when a single log fails, because this broker still sends
// heartbeats. Producers with acks=all would wait replica.lag.time.max.ms for a follower that cannot
// write. The broker therefore resigns the leadership and leaves the ISR, if other replicas can take
// over.
//
// A corrupt log is quarantined and rebuilt from the leader, but only after the replica has left the
// ISR and the ELR, so that an empty log cannot be elected. The only replica of a partition is left
// untouched for the operator. A log that failed to open for a transient reason, such as a full
// disk, is opened again. Each pass of the loop starts from the current state, so a request that
// failed is repeated.
func (s *Set) handleFailedReplicas(ctx context.Context) {
	var again <-chan time.Time
	for rest := 0; ; {
		if s.resign != nil { // a single broker sleeps until a log fails
			again = time.After(failureCheckInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-again:
			if rest -= partitionsPerCheckInterval; rest > 0 && len(s.dirs.Problems()) == 0 {
				continue
			}
		case <-s.failureWake:
		}
		s.takeOverLeaderships(ctx)
		outdated := s.rebuildQueued(ctx)
		f := s.findFailures()
		rest = s.Image().PartitionCount()
		if outdated || f.some || len(f.blocked) > 0 {
			rest = 0
		}
		s.requestISRRemoval(ctx, "giving up leadership and ISR membership for replicas whose logs are unusable",
			s.resign, f.unservable)
		s.requestISRRemoval(ctx, "removing this broker's replicas from the ISR because the disk is not accepting writes",
			s.leaveISR, f.blocked)
		for _, p := range f.corrupt {
			if err := s.rebuildCorruptLog(ctx, p); err != nil {
				s.logger.Error("cannot rebuild a corrupt replica", "topic", p.Topic(), "partition", p.Index(), "err", err)
			}
		}
		for _, p := range f.unrewound {
			s.rebuildUnrewoundLog(ctx, p)
		}
		if len(f.unopened) > 0 {
			s.reopen(ctx, f.unopened)
			again = time.After(failureCheckInterval)
		}
	}
}

// failedReplicas groups the failed replicas by the action that they need.
type failedReplicas struct {
	some       bool                        // a replica has failed, even if no action is needed yet
	unservable []controller.TopicPartition // in the ISR or ELR, and another replica can take over
	blocked    []controller.TopicPartition // followers that block an ISR which is large enough without them
	corrupt    []*Partition                // outside the ISR and ELR, and there is a leader to rebuild from
	unrewound  []*Partition                // outside the ISR and ELR, and the log may have missed a rewind
	unopened   []*Partition                // the cause that prevented opening or rewinding the log may be gone
}

func (s *Set) findFailures() (f failedReplicas) {
	for p := range s.partitions {
		if p.log != nil && p.log.FilesMissing() && p.role.Load().err == nil { // no request may have noticed that yet
			p.fail(p.offlineError(p.log.Err()))
		}
		r, name := p.role.Load(), controller.TopicPartition{Topic: p.Topic(), Partition: p.Index()}
		if !p.isBroken() {
			if s.blocksISR(p, r) {
				f.blocked = append(f.blocked, name)
			}
			continue
		}
		f.some = true
		s.fetchers.drop(p) // otherwise its leader would let it rejoin the ISR
		switch m := &r.meta; {
		case r.isRewindUnknown() && dependsOn(m, s.self):
			f.unopened = append(f.unopened, p)
		case isInISROrELR(m, s.self):
			if len(m.ISR)+len(m.ELR) > 1 {
				f.unservable = append(f.unservable, name)
			}
		case r.isRewindUnknown():
			f.unrewound = append(f.unrewound, p)
		case m.Leader >= 0 && (p.corruption() != nil || p.hasCorruptionOrHoles() || p.epochAheadError() != nil):
			f.corrupt = append(f.corrupt, p)
		}
		if (p.log == nil || p.reopenable.Load()) && isTransient(r.err) {
			f.unopened = append(f.unopened, p)
		}
	}
	return f
}

// blocksISR reports whether p is an in-sync follower that cannot write its leader's records.
// Producers with acks=all would wait replica.lag.time.max.ms for it.
func (s *Set) blocksISR(p *Partition, r *role) bool {
	if r.err != nil || r.leads || p.log.CheckWritable() == nil || !slices.Contains(r.meta.ISR, s.self) {
		return false
	}
	have, want := p.isrSize(r)
	return have > want && s.fetchers.isBlocked(p)
}

// requestISRRemoval takes this broker out of the ISRs of the given partitions, by calling the function ask.
// If that succeeds, it logs the given message.
func (s *Set) requestISRRemoval(
	ctx context.Context, why string, ask func(context.Context, []controller.TopicPartition) error,
	from []controller.TopicPartition,
) {
	if len(from) == 0 || ask == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := ask(ctx, from); err != nil {
		s.logger.Warn("failed to remove this broker's replicas from the ISR; will retry",
			"partitions", len(from), "err", err)
		return
	}
	s.logger.Warn(why, "partitions", len(from), "topic", from[0].Topic, "partition", from[0].Partition)
}

// isInISROrELR reports whether a broker is in the ISR or the ELR.
func isInISROrELR(m *metadata.Partition, id metadata.BrokerID) bool {
	return slices.Contains(m.ISR, id) || slices.Contains(m.ELR, id)
}

// isTransient reports whether the cause of err can go away without a restart: a full or stalled
// disk, or too many open files.
func isTransient(err error) bool {
	return errors.As(err, new(*files.FullError)) || errors.As(err, new(*files.StallError)) ||
		errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || files.IsOutOfDescriptors(err)
}

// isBroken reports whether the log is offline or corrupt.
func (p *Partition) isBroken() bool {
	r := p.role.Load()
	return r.err != nil && !p.IsRemoved() || p.hasCorruptionOrHoles()
}

// hasCorruptionOrHoles reports whether an open log has corrupt records, or holes where a repair has
// discarded them.
func (p *Partition) hasCorruptionOrHoles() bool {
	return p.log != nil && (p.log.KnownCorruption() != nil || p.log.IncompleteMark().HasHoles())
}

// Offline reports whether the replica's log could not be opened or has failed.
func (p *Partition) Offline() bool { return p.role.Load().err != nil && !p.IsRemoved() }

// OnCorruption notifies the set that a log was found to be corrupt. It is called by
// storage.DirsOptions.OnCorruption.
func (s *Set) OnCorruption(*commitlog.Log, commitlog.Corruption) { timeutil.Wake(s.failureWake) }

// rebuildCorruptLog quarantines a corrupt log and begins an empty one, which is then replicated
// from the leader.
func (s *Set) rebuildCorruptLog(ctx context.Context, p *Partition) error {
	s.applying.Lock()
	defer s.applying.Unlock()
	m := &p.role.Load().meta
	if p.IsRemoved() || m.Leader < 0 || isInISROrELR(m, s.self) {
		return nil
	}
	epochErr, what := p.epochAheadError(), "replica is corrupt"
	if epochErr != nil && epochErr.Corruption == nil {
		what = "replica has a newer leader epoch than the cluster metadata"
		lost := incomplete.Loss{
			From: incomplete.UnknownOffset, To: p.log.End(),
			Reason: "a replica had records from leader epochs that the metadata has forgotten",
		}
		if err := s.reportLoss(p, lost, ""); err != nil {
			return err
		}
	}
	s.logger.Warn(what+"; moving its log aside and rebuilding it from the leader", "topic", p.Topic(),
		"partition", p.Index(), "broker", m.Leader)
	if err := s.dirs.QuarantineLogs(p.topicPartition()); err != nil {
		return err
	}
	var err error
	if epochErr != nil { // the leader may never have had its records
		err = s.keepStrays(p)
	}
	s.openEmptyLog(ctx, p)
	return err
}

// reopen tries again to open logs that could not be opened.
func (s *Set) reopen(ctx context.Context, ps []*Partition) {
	s.applying.Lock()
	defer s.applying.Unlock()
	var requests []storage.OpenLogRequest
	for _, p := range ps {
		if !p.IsRemoved() {
			requests = append(requests, p.openRequest())
		}
	}
	_ = s.openLogs(ctx, s.Image(), requests, true) // it fails only when ctx ends
}

func (p *Partition) openRequest() storage.OpenLogRequest {
	return storage.OpenLogRequest{
		TopicPartition: p.topicPartition(), TopicID: p.TopicID(),
		Config: p.Settings().logConfigForIngest(p.role.Load().meta.Ingest),
	}
}

// onPartitionFailed wakes handleFailedReplicas for a partition that went offline, unless the
// partition was only deleted or reassigned.
func (s *Set) onPartitionFailed(_ *Partition, err error) {
	var gone *metadata.UnknownTopicIDError
	var moved *RemovedError
	if !errors.As(err, &gone) && !errors.As(err, &moved) {
		timeutil.Wake(s.failureWake)
	}
}
