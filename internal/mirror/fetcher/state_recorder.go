package fetcher

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// recordInterval is how often the recorder checks again the partitions that have a pending log start
	// or state that is not stored yet.
	recordInterval = time.Second
	// recordLinger lets the changes of many partitions accumulate, so that one command stores them.
	recordLinger   = 20 * time.Millisecond
	proposeTimeout = 10 * time.Second
	maxReports     = 2000 // partitions in one command
)

// recorder advances the local log start offsets of one mirror's partitions, and stores in the
// metadata what must survive a leader change: failures, stale key risks, the count of missed
// records, and pending log start offsets.
//
// It has its own goroutine, so that no fetch waits for the metadata log. It keeps no queue of
// changes. Instead it compares the desired state of a partition with the stored state, and checks
// the partition again until the two agree. A lost proposal is therefore simply made again.
type recorder struct {
	source    *source
	inbox     *inbox
	unsettled map[*partition]struct{} // the partitions to check again every recordInterval
}

func newRecorder(s *source) *recorder {
	return &recorder{source: s, inbox: newInbox(), unsettled: map[*partition]struct{}{}}
}

// notify asks the recorder to check a partition whose log start or stored state may have to change.
func (r *recorder) notify(p *partition) { r.inbox.put(p) }

func (r *recorder) run(ctx context.Context) {
	var recheckAt time.Time
	for ctx.Err() == nil {
		now, parts := time.Now(), r.inbox.take()
		var reports []metadata.MirrorPartitionReport
		if !now.Before(recheckAt) {
			for p := range parts {
				r.unsettled[p] = struct{}{}
			}
			parts, recheckAt = r.unsettled, now.Add(timeutil.UntilTick(now, recordInterval))
		}
		for p := range parts {
			if report, differs := r.reconcile(ctx, now, p); differs {
				reports = append(reports, report)
			}
		}
		r.propose(ctx, reports)
		timeutil.Sleep(ctx.Done(), recordLinger)
		if len(r.unsettled) > 0 {
			timeutil.SleepOrWake(ctx.Done(), r.inbox.wake, time.Until(recheckAt))
			continue
		}
		select {
		case <-ctx.Done():
		case <-r.inbox.wake:
		}
	}
}

// reconcile moves a partition's log start if that is due. It returns the state that the metadata
// should have for the partition, and whether the stored state differs from it.
func (r *recorder) reconcile(ctx context.Context, now time.Time, p *partition,
) (report metadata.MirrorPartitionReport, differs bool) {
	if p.ended.Load() || !p.fetches {
		delete(r.unsettled, p)
		return report, false
	}
	local, err := p.log()
	if err != nil {
		r.unsettled[p] = struct{}{}
		return report, false
	}
	has, log := p.storedState(), local.state
	p.assessDeletion(ctx, now, log)
	p.mu.Lock()
	rules := p.assessedPolicyLocked()
	if p.mu.follower.NeedsOldestRecordsCheck(log) {
		p.moved.Store(true) // the router hands it back to a session, which begins with a check
		p.notifySession()
	}
	pending := mirror.PendingLogStart{Offset: has.PendingStart, Since: time.UnixMilli(has.PendingSinceMillis)}
	now, rules.Delay = p.deleteDelay()
	rules.Delay = mirror.EffectiveDeleteDelay(now, rules.Delay, p.source.set.o.Cutoff)
	to, pending := p.mu.follower.NextLogStart(now, rules, pending, log)
	want := stateToStore(p.key.index, pending, p.mu.missed, p.mu.failure)
	risk := p.mu.follower.StaleKeyRisk(rules, log)
	want = risk.StoreIn(want)
	waits := p.mu.follower.HasPendingTrim(rules, log)
	unverified := p.mu.follower.NeedsHoleCheck(log)
	p.mu.Unlock()
	if risk.Unchecked || unverified {
		r.source.comparer.inbox.put(p)
	}
	if to > log.Start {
		if err := local.ingester.AdvanceLogStart(to); err != nil {
			r.source.logger.Debug("log start not moved", "topic", p.key.topic, "partition", p.key.index, "err", err)
		}
	}
	if waits || want != has || pending.Offset > 0 {
		r.unsettled[p] = struct{}{}
	} else {
		delete(r.unsettled, p)
	}
	return metadata.MirrorPartitionReport{TopicID: p.local.TopicID(), LeaderEpoch: p.epoch, MirrorPartition: want}, want != has
}

// stateToStore builds the state of a partition in the form that the metadata stores.
func stateToStore(index int32, pending mirror.PendingLogStart, missed int64, f *mirror.Failure) metadata.MirrorPartition {
	record := metadata.MirrorPartition{Partition: index, Missed: missed}
	if pending.Offset > 0 {
		record.PendingStart, record.PendingSinceMillis = pending.Offset, pending.Since.UnixMilli()
	}
	return f.StoreIn(record)
}

func (r *recorder) propose(ctx context.Context, reports []metadata.MirrorPartitionReport) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	slices.SortFunc(reports, func(a, b metadata.MirrorPartitionReport) int { return int(a.Partition - b.Partition) })
	for some := range slices.Chunk(reports, maxReports) {
		if err := r.source.set.o.Propose(ctx, metadata.ReportMirror{Name: r.source.name, Reports: some}); err != nil {
			r.source.logger.Debug("failed to save the mirroring state of partitions in the cluster metadata", "err", err)
		}
	}
}
