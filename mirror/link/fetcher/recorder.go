package fetcher

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/mirror"
)

const (
	// recordEvery is how often partitions with a pending start or an unstored finding are looked
	// at.
	recordEvery = time.Second
	// recordPause lets the findings of many partitions gather for one command.
	recordPause    = 20 * time.Millisecond
	proposeTimeout = 10 * time.Second
	maxReports     = 2000 // in one command
)

// recorder moves the log starts of one mirror, and stores in the image what must outlive this
// leader: failures, missed records and pending starts. It compares what a partition should have
// there with what it has, so a lost proposal is simply made again. No fetch waits for it.
type recorder struct {
	source    *source
	inbox     *inbox
	unsettled map[*partition]struct{} // they must be looked at again
}

func newRecorder(s *source) *recorder {
	return &recorder{source: s, inbox: newInbox(), unsettled: map[*partition]struct{}{}}
}

// notify says that a partition's start, findings or record may have changed.
func (r *recorder) notify(p *partition) { r.inbox.put(p) }

func (r *recorder) run(ctx context.Context) {
	var recheckAt time.Time
	for ctx.Err() == nil {
		now, parts := time.Now(), r.inbox.take()
		var reports []metadata.MirrorReport
		if !now.Before(recheckAt) {
			for p := range parts {
				r.unsettled[p] = struct{}{}
			}
			parts, recheckAt = r.unsettled, now.Add(tick.Until(now, recordEvery))
		}
		for p := range parts {
			if report, differs := r.reconcile(now, p); differs {
				reports = append(reports, report)
			}
		}
		r.propose(ctx, reports)
		tick.Sleep(ctx.Done(), recordPause)
		if len(r.unsettled) > 0 {
			tick.SleepOr(ctx.Done(), r.inbox.wake, time.Until(recheckAt))
			continue
		}
		select {
		case <-ctx.Done():
		case <-r.inbox.wake:
		}
	}
}

// reconcile moves a partition's log start, and returns its record if the image has another.
func (r *recorder) reconcile(now time.Time, p *partition) (report metadata.MirrorReport, differs bool) {
	if p.ended.Load() || !p.fetches {
		delete(r.unsettled, p)
		return report, false
	}
	local, err := p.log()
	if err != nil {
		r.unsettled[p] = struct{}{}
		return report, false
	}
	has, log, rules := p.record(), local.state, r.source.startRules(p)
	p.mu.Lock()
	pending := mirror.PendingStart{Offset: has.PendingStart, Since: time.UnixMilli(has.PendingSinceMillis)}
	to, pending := p.mu.follower.Trim(now, rules, pending, log)
	want := recordOf(p.key.index, pending, p.mu.missed, p.mu.failure)
	waits := p.mu.follower.TrimsLater(rules, log)
	p.mu.Unlock()
	if to > log.Start {
		if err := local.copier.AdvanceStart(to); err != nil {
			r.source.logger.Debug("log start not moved", "topic", p.key.topic, "partition", p.key.index, "err", err)
		}
	}
	if waits || want != has || pending.Offset > 0 {
		r.unsettled[p] = struct{}{}
	} else {
		delete(r.unsettled, p)
	}
	return metadata.MirrorReport{TopicID: p.local.TopicID(), LeaderEpoch: p.epoch, MirrorPartition: want}, want != has
}

func recordOf(index int32, pending mirror.PendingStart, missed int64, f *mirror.Failure) metadata.MirrorPartition {
	record := metadata.MirrorPartition{Partition: index, Missed: missed}
	if pending.Offset > 0 {
		record.PendingStart, record.PendingSinceMillis = pending.Offset, pending.Since.UnixMilli()
	}
	if f == nil {
		return record
	}
	record.At, record.Anew, record.Reason = f.At, f.Anew, f.Text
	switch f.Reason {
	case mirror.Diverged:
		record.Cause = metadata.MirrorDiverged
	case mirror.SourceDeleted:
		record.Cause = metadata.MirrorTopicGone
	case mirror.TombstonesMissed:
		record.Cause = metadata.MirrorMissedDelete
	}
	return record
}

func (r *recorder) propose(ctx context.Context, reports []metadata.MirrorReport) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	slices.SortFunc(reports, func(a, b metadata.MirrorReport) int { return int(a.Partition - b.Partition) })
	for some := range slices.Chunk(reports, maxReports) {
		if err := r.source.set.o.Propose(ctx, metadata.ReportMirror{Name: r.source.name, Reports: some}); err != nil {
			r.source.logger.Debug("cannot store the state of partitions yet", "err", err)
		}
	}
}
