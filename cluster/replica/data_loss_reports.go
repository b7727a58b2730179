package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/incomplete"
)

// This file executes the decisions of packages storage/incomplete and replication about lost records.
// Each step makes the records and the data loss report durable before it removes the evidence of
// the loss.

// LogEnd describes a replica's log for an election. It returns false if the log has no role yet,
// because its epochs are checked only then.
func (s *Set) LogEnd(topic uuid.UUID, index int32) (controller.LogEnd, bool) {
	p, err := s.ByID(topic, index)
	if err != nil || p.IsRemoved() {
		return controller.LogEnd{}, false
	}
	if p.Offline() || p.log.Err() != nil {
		last, known := s.dirs.LogEndAtCleanShutdown(p.openRequest().TopicPartition)
		return controller.LogEnd{
			Unservable: true, BeforeCorruption: known, Epoch: metadata.LeaderEpoch(last.Epoch), End: last.End,
		}, true
	}
	m := p.log.IncompleteMark()
	return controller.LogEnd{
		Epoch: metadata.LeaderEpoch(p.log.LastEpoch()), End: p.log.End(), HighWatermark: p.log.HighWatermark(),
		Causes: m.Causes, FirstHole: m.Holes.From,
	}, true
}

// MarkElectedOutOfSync adds the cause incomplete.CauseElectedOutOfSync to the mark of a replica
// that is about to be elected.
func (s *Set) MarkElectedOutOfSync(topic uuid.UUID, index int32) error {
	p, err := s.ByID(topic, index)
	if err != nil {
		return err
	}
	if r := p.role.Load(); r.err != nil || r.leads { // a late request
		return r.err
	}
	return p.log.UpdateIncompleteMark(incomplete.Mark{Causes: incomplete.CauseElectedOutOfSync}.Merge)
}

// resolveMark stores the result of replication.PartitionView.ResolveIncompleteMark. If a data loss
// report cannot be stored, the partition goes offline, because followers would otherwise drop the
// last copies.
func (s *Set) resolveMark(p *Partition, m *metadata.Partition) {
	if r := p.role.Load(); r.err != nil || p.log.IncompleteMark().Causes == 0 || m.LeaderEpoch < r.meta.LeaderEpoch ||
		p.awaitsArchive.Load() != nil {
		return
	}
	before := p.log.IncompleteMark()
	view := replication.PartitionViewOf(m)
	next, losses := view.ResolveIncompleteMark(s.self, before, p.log.End())
	if next == before {
		return
	}
	var err error
	for _, l := range losses {
		var note storage.LossDetails
		if l.From != incomplete.UnknownOffset && l.To == incomplete.UnknownOffset { // former ISR members cannot disprove holes
			note.FormerISR = s.formerMembersOf(p, &p.role.Load().meta, m)
		}
		err = errors.Join(err, s.reportLossWithNote(p, l, note))
	}
	if err == nil {
		err = p.log.UpdateIncompleteMark(func(incomplete.Mark) incomplete.Mark { return next })
	}
	switch {
	case len(losses) == 0: // if the mark stays, the log only counts as incomplete at the next startup
	case err != nil:
		s.logger.Error("replica is offline on this broker", "topic", p.Topic(), "partition", p.index, "err", err)
		p.reopenable.Store(true)
		p.fail(p.offlineError(fmt.Errorf("cannot write the data loss report: %w", err)))
	case before.Causes&incomplete.CauseElectedOutOfSync == 0 && s.countLoss != nil: // otherwise the election has counted the loss
		s.countLoss()
	}
}

func (s *Set) reportLoss(p *Partition, l incomplete.Loss, strayPath string) error {
	return s.reportLossWithNote(p, l, storage.LossDetails{StrayPath: strayPath})
}

func (s *Set) reportLossWithNote(p *Partition, l incomplete.Loss, note storage.LossDetails) error {
	s.logger.Error("acknowledged records may have been lost", "topic", p.Topic(), "partition", p.index,
		"from", l.From, "to", l.To, "cause", l.Reason, "kept_in", note.StrayPath)
	return errors.Join(s.keepStrays(p), s.dirs.ReportLossWithDetails(p.log, l, note))
}

// keepStrays keeps this broker's stray logs of a partition until an operator deletes them. A topic
// that allows unclean elections has accepted such losses, so its stray logs expire.
func (s *Set) keepStrays(p *Partition) error {
	return s.keepStraysOf(p.TopicID(), p.index, p.Settings())
}

func (s *Set) keepStraysOf(topic uuid.UUID, index int32, settings *Settings) error {
	if settings.Topic.Replication.UncleanElection {
		return nil
	}
	return s.dirs.ProtectStrayLogs(topic, index)
}

// inheritLossPoint stores the leader's incomplete.LossPoint in a follower's log.
func (s *Set) inheritLossPoint(p *Partition, b incomplete.LossPoint) error {
	if b.Epoch <= p.log.IncompleteMark().LossPoint.Epoch {
		return nil
	}
	if b.Epoch != p.formerLossEpoch { // the old log that this one replaces may have the lost records
		if err := s.keepStrays(p); err != nil {
			return err
		}
	}
	return p.log.UpdateIncompleteMark(incomplete.Mark{LossPoint: b}.Merge)
}

// queueQuarantine leaves the copying to runQuarantines, so that the fetcher can continue with its
// other partitions.
func (a *fetchers) queueQuarantine(d *followedPartition, k replication.QuarantineRange) {
	d.p.quarantinePending.Store(true)
	a.mu.Lock()
	a.mu.toQuarantine[d] = k
	a.mu.Unlock()
	timeutil.Wake(a.quarantineWake)
}

// runQuarantines copies the records that followers are about to drop into stray logs, until ctx
// ends.
func (a *fetchers) runQuarantines(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.quarantineWake:
		}
		a.mu.Lock()
		jobs := a.mu.toQuarantine
		a.mu.toQuarantine = map[*followedPartition]replication.QuarantineRange{}
		a.mu.Unlock()
		for d, k := range jobs {
			if err := a.quarantineTail(ctx, d, k); err != nil {
				d.reportWriteResult(fmt.Errorf("replication is paused, because the follower failed to save a copy "+
					"(stray log) of offsets %d to %d, which the leader is missing: %w", k.From, k.To-1, err))
			}
		}
	}
}

func (a *fetchers) quarantineTail(ctx context.Context, d *followedPartition, k replication.QuarantineRange) error {
	p, machine := d.p, d.snapshot()
	if !machine.NeedsQuarantine(k) || !p.isFollowerIn(machine.Epoch) || p.log.End() != k.To {
		return nil // a duplicate request
	}
	path, err := a.set.dirs.QuarantineTail(ctx, p.log, k.From)
	if err != nil {
		return err
	}
	if k.Loss != (incomplete.Loss{}) {
		if err := a.set.reportLoss(p, k.Loss, path); err != nil {
			return err
		}
	}
	if k.Loss.Certain {
		a.lost.Add(1)
		a.set.logger.Error("follower has committed records that the leader is missing; saved them to a stray log", "dir", path)
	}
	p.quarantinePending.Store(false)
	d.runEvent(func(f *replication.Follower) { f.MarkQuarantined(k) })
	return nil
}

// HasOpenDataLossReport reports whether a repair has discarded records of the partition within r,
// and this broker still has a data loss report for the partition. The partition's log must be open.
func (s *Set) HasOpenDataLossReport(p *Partition, r incomplete.Range) bool {
	holes := p.log.IncompleteMark().HoleRange()
	return max(holes.From, r.From) < min(holes.To, r.To) && slices.ContainsFunc(s.dirs.LossReports(),
		func(l storage.LossReport) bool { return l.Topic == p.Topic() && l.Partition == p.index })
}

// DiscardedRange returns a range that covers all offsets that repairs have discarded; see
// commitlog.Log.RepairHoleRange.
func (c Ingester) DiscardedRange() incomplete.Range { return c.p.log.RepairHoleRange() }

// IsCorrupt reports whether the log has records that are known to be unreadable.
func (c Ingester) IsCorrupt() bool { return c.p.log.KnownCorruption() != nil }

// MarkRepaired records that the log has no hole left.
func (c Ingester) MarkRepaired() error { return c.p.log.MarkHolesRepaired() }
