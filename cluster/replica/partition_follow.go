package replica

import (
	"errors"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/storage/commitlog"
)

// logState returns the input of the follower's state machine. It takes no lock and does not load the log.
func (p *Partition) logState() replication.LogState {
	return replication.LogState{
		Start: p.log.Start(), End: p.log.End(), HighWatermark: p.log.HighWatermark(),
		LastEpoch:      metadata.LeaderEpoch(p.log.LastEpoch()),
		Eligible:       isInISROrELR(&p.role.Load().meta, p.env.self),
		HasOpenTxn:     p.log.ShutdownState().Stable >= 0,
		CompactedBelow: p.log.TombstoneRemovals().CompactedBelow(), InheritedVersion: p.log.TombstoneRemovals().InheritedVersion(),
		LocalStart: p.log.LocalStart(), Archive: p.archivedRange(), Mark: p.log.IncompleteMark(), AgreedStart: p.log.StartState().AgreedStart(),
		RetentionUnknown: p.isRetentionUnknown(), Ingesting: p.role.Load().meta.Ingest.SourceOwnsLog(),
	}
}

func (p *Partition) followerView(im *metadata.Image) replication.PartitionView {
	m := &p.role.Load().meta
	v := replication.PartitionViewOf(m)
	v.MinInsync = int(p.Settings().Topic.Replication.MinInsyncReplicas)
	v.OftenTrimmed = replication.IsTopicOftenTrimmed(im, p.Topic(), m)
	return v
}

// begin calls Follower.InitialTruncation, unless the leader epoch is over.
func (d *followedPartition) begin() replication.FollowerAction {
	p, a := d.p, replication.FollowerAction{Kind: replication.ActionIgnore}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isFollowerIn(d.machine.Epoch) {
		d.runEvent(func(f *replication.Follower) { a = f.InitialTruncation(p.logState(), &p.mu.tail) })
	}
	return a
}

// ensureLogLoaded loads the log if it is idle, and returns the error if that fails. A log that
// cannot be loaded knows no leader epochs, which must not be mistaken for a divergence.
func (p *Partition) ensureLogLoaded() error {
	_, err := p.log.Read(commitlog.ReadOptions{From: p.log.End()})
	if _, truncated := errors.AsType[*commitlog.OffsetRangeError](err); truncated {
		return nil
	}
	return err
}

func (p *Partition) endOf(epoch metadata.LeaderEpoch) replication.EpochEnd {
	e := p.log.EndOffsetForEpoch(int32(epoch))
	return replication.EpochEnd{Epoch: metadata.LeaderEpoch(e.Epoch), End: e.End}
}

// isFollowerIn reports whether this broker is a follower in the given leader epoch.
func (p *Partition) isFollowerIn(epoch metadata.LeaderEpoch) bool {
	r := p.role.Load()
	return r.err == nil && !r.leads && !r.awaitsArchive && r.meta.LeaderEpoch == epoch
}

// adoptLeaderOffsets applies the leader's high watermark and log start after the follower has
// appended the given number of bytes, and wakes the consumers that read from this follower.
func (p *Partition) adoptLeaderOffsets(f *replication.Follower, a replication.FollowerAction, bytes int) error {
	p.mu.Lock()
	if !p.isFollowerIn(f.Epoch) {
		p.mu.Unlock()
		return nil
	}
	if !p.mu.tail.Verified() {
		f.VerifyTailIfCaughtUp(a, bytes, p.logState(), &p.mu.tail)
	}
	appended := p.appended.Add(int64(bytes))
	before := p.log.HighWatermark()
	p.log.SetHighWatermark(a.HighWatermark)
	after := p.log.HighWatermark()
	readable := p.countReadable(appended, before, after, p.log.End())
	var woken []*FetchWaiter
	if p.mu.parked.head != nil {
		woken = p.mu.parked.collectSatisfied(readable, nil)
	}
	if after >= a.HighWatermark {
		p.syncToJoinLocked()
	}
	p.mu.Unlock()
	wakeAll(woken)
	return p.log.StartState().FollowLeader(a.LogStart, a.AgreedStart)
}

// raiseLogStart raises the log start and the agreed start to start, but not above the high watermark.
func (p *Partition) raiseLogStart(start int64) error {
	return p.log.StartState().FollowLeader(start, start)
}

// syncToJoinLocked requests a sync of the log if this follower is outside the ISR and may join it,
// because the leader admits a follower only after a sync. The background flush would take longer,
// and can be switched off.
func (p *Partition) syncToJoinLocked() {
	r, self := p.role.Load(), p.env.self
	if r.err != nil || slices.Contains(r.meta.ISR, self) || p.log.SyncedEnd() >= p.log.End() {
		return
	}
	if slices.ContainsFunc(p.mu.peers, func(q replication.Peer) bool { return q.Broker == self && q.MayJoinISR }) {
		p.env.requestSync(p.log)
	}
}
