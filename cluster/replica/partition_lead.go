package replica

import (
	"encoding/binary"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
)

// viewLocked builds the state machine's view from the partition's metadata.
func (p *Partition) viewLocked() replication.PartitionView {
	v := replication.PartitionViewOf(&p.role.Load().meta)
	v.Peers, v.MinInsync = p.mu.peers, int(p.Settings().Topic.Replication.MinInsyncReplicas)
	return v
}

// updateLeaderLocked creates, updates or drops the leader state machine, according to the role.
// Pass the result to queueProposal after unlocking.
func (p *Partition) updateLeaderLocked(r *role, leadershipChanged bool) *replication.ISRProposal {
	if !r.leads || r.err != nil {
		p.mu.lead = nil
		return nil
	}
	now := p.env.mono()
	if p.mu.lead != nil && !leadershipChanged {
		return p.mu.lead.Update(p.viewLocked(), now).Propose
	}
	end := p.log.End()
	lead, effects := replication.NewLeader(replication.LeaderOptions{
		Self: replication.Member{Broker: p.env.self, Incarnation: p.env.incarnation()}, View: p.viewLocked(),
		End: end, Committable: p.endForHighWatermark(end), HighWatermark: p.log.HighWatermark(), MaxLag: p.env.maxLag, Now: now,
		FetchWait: p.env.fetchWait, Tail: &p.mu.tail, LastEpoch: metadata.LeaderEpoch(p.log.LastEpoch()),
		Impaired: p.env.impaired, PowerLoss: p.env.powerLoss,
	})
	p.mu.lead = lead
	return effects.Propose
}

// settingsChanged applies new topic settings. min.insync.replicas may differ, and turning fsync off may commit unsynced records.
func (p *Partition) settingsChanged() {
	p.runLeaderEvent(func(l *replication.Leader, now time.Time) replication.LeaderActions {
		return l.Update(p.viewLocked(), now)
	})
}

// checkLaggingFollowers lets the leader check for followers that have fallen behind.
func (p *Partition) checkLaggingFollowers() {
	p.runLeaderEvent((*replication.Leader).Tick)
}

// proposalDone passes the outcome of a proposed ISR change to the leader's state machine.
func (p *Partition) proposalDone(c *replication.ISRProposal, o replication.ProposalOutcome) {
	p.runLeaderEvent(func(l *replication.Leader, now time.Time) replication.LeaderActions { return l.ProposalDone(c, o, now) })
}

// runLeaderEvent runs one event of the leader's state machine, if this broker leads, and executes
// its effects.
func (p *Partition) runLeaderEvent(event func(*replication.Leader, time.Time) replication.LeaderActions) {
	p.mu.Lock()
	if p.mu.lead == nil {
		p.mu.Unlock()
		return
	}
	p.confirmedUntil.Store(0)
	effects := event(p.mu.lead, p.env.mono())
	done, woken := p.advanceWatermarkLocked(nil, nil)
	adopted := p.mu.lead.TargetLogStart()
	p.mu.Unlock()
	p.adoptStart(adopted)
	p.queueProposal(effects.Propose)
	finishCommitWaits(done)
	wakeAll(woken)
}

// queueProposal queues an ISR change for the controller. It does nothing if c is nil.
func (p *Partition) queueProposal(c *replication.ISRProposal) {
	if c != nil && p.env.propose != nil {
		p.env.propose(p, c)
	}
}

// BrokerEpoch derives Kafka's broker epoch (KIP-903) from an incarnation.
func BrokerEpoch(incarnation uuid.UUID) int64 {
	return int64(binary.BigEndian.Uint64(incarnation[:8]) >> 1)
}

// fetchPosition is a follower's fetch of one partition.
type fetchPosition struct {
	replication.FetchRequest
	maxBytes      int32
	logStart      int64 // the follower's log start offset
	syncedEnd     int64 // how far the follower has synced its log; -1: not reported
	highWatermark int64 // as far as the follower knows
	grant         replication.SendAheadWindow
	agreedStart   int64
}

// handleFetch records a follower's log end and positions its cursor there. An error is sent to the follower.
func (p *Partition) handleFetch(c *cursor, q fetchPosition) error {
	c.beginFetch(q)
	for {
		r := p.role.Load()
		if r.err == nil && !r.leads && q.Epoch > r.meta.LeaderEpoch {
			if c.awaitEpoch(r) {
				return nil
			}
			continue
		}
		if err := r.checkLeader(); err != nil {
			return err
		}
		if err := r.checkEpoch(q.Epoch); err != nil {
			return err
		}
		matched, end := p.matchFollowerLog(r, q.FetchRequest)
		if !matched && q.LastEpoch >= 0 && end.Epoch < 0 {
			if err := p.ensureLogLoaded(); err != nil {
				return p.handleReadError(err)
			}
		}
		done, err := p.handleFetchIn(r, c, q, matched, end)
		if done || err != nil {
			return err
		}
	}
}

// matchFollowerLog returns where the follower's last leader epoch ends in the leader's log. The
// result matched is true if the logs are known to match without loading the leader's, which is the
// usual case: the follower's last batch is of the current epoch, or both logs end at the same
// offset and epoch.
func (p *Partition) matchFollowerLog(r *role, q replication.FetchRequest) (matched bool, end replication.EpochEnd) {
	logEnd := p.log.End()
	if q.LastEpoch == r.meta.LeaderEpoch && q.From <= logEnd ||
		q.From == logEnd && int32(q.LastEpoch) == p.log.LastEpoch() && q.LastEpoch >= 0 {
		return true, replication.EpochEnd{Epoch: q.LastEpoch, End: logEnd}
	}
	if q.LastEpoch < 0 { // an empty log, usually
		return false, replication.EpochEnd{Epoch: -1, End: -1}
	}
	return false, p.endOf(q.LastEpoch)
}

// handleFetchIn handles the fetch under role r. It returns false if the role has changed.
func (p *Partition) handleFetchIn(r *role, c *cursor, q fetchPosition, matched bool, epochEnd replication.EpochEnd) (done bool, err error) {
	decision := c.checkLogStart(r, q)
	p.mu.Lock()
	if p.role.Load() != r || p.mu.lead == nil {
		p.mu.Unlock()
		return false, nil
	}
	if c.session.MirroringEnded() { // a late request on a connection that was replaced must not undo the new connection's fetches
		p.mu.Unlock()
		return true, nil
	}
	m := replication.Member{Broker: c.session.follower.Broker}
	if m.Incarnation, err = p.checkIncarnationLocked(c.session.follower); err != nil {
		p.mu.Unlock()
		return false, err
	}
	p.attachLocked(c)
	p.confirmedUntil.Store(0)
	appended, start, localStart, end := p.appended.Load(), p.log.Start(), p.log.LocalStart(), p.log.End()
	p.mu.lead.RecordAppend(end, p.endForHighWatermark(end))
	c.maxBytes, c.awaitsFetch, c.resp = q.maxBytes, false, replication.FetchResponse{}
	if q.From == end {
		c.sentUpTo = appended
	}
	if !p.log.IncompleteMark().LossPoint.Holes.Empty() {
		c.sentHW = -1 // respond even without changes: the follower may have skipped the last response to quarantine records
	}
	f := replication.FollowerFetchState{
		Member: m, End: q.From, Committable: q.From,
		LogStart: q.logStart, HighWatermark: q.highWatermark, Session: c.session,
	}
	f.LeaderSynced = p.log.SyncedEnd()
	f.Synced = q.syncedEnd
	if p.Settings().Log.Fsync {
		f.Committable = q.syncedEnd
	}
	var effects replication.LeaderActions
	now := p.env.mono()
	if !matched || q.From < localStart || p.mu.lead.MustDropUncommitted(f, q.FetchRequest) {
		c.resp, effects = p.mu.lead.ValidateFetch(f, q.FetchRequest, replication.LeaderLog{
			Start: start, LocalStart: localStart, End: end,
			EndOf:   func(metadata.LeaderEpoch) replication.EpochEnd { return epochEnd },
			EpochAt: p.EpochAt, // handleFetch has loaded the log if this is needed
		}, now)
		if p.mu.lead.IsVerifyingLog(now) {
			p.maybeUnconfirmed.Store(true)
		}
	}
	switch {
	case c.resp.Failure != replication.FetchFailureNone || c.resp.Diverging != nil:
	case decision.Wait:
		c.resp.Failure = replication.FetchFailureLeaderUnavailable
	case decision.MustRebuild:
		c.resp.MustRebuild, c.sentHW = true, -1 // respond even without changes
	default:
		p.mu.lead.RecordFollowerLogStart(decision.AdoptOffset)
		effects = p.mu.lead.RecordFetch(f, now)
	}
	finished, woken := p.advanceWatermarkLocked(nil, nil)
	waits, adopted := p.takeReachedWaitsLocked(), p.mu.lead.TargetLogStart()
	p.mu.Unlock()
	p.adoptStart(adopted)
	p.queueProposal(effects.Propose)
	finishCommitWaits(finished)
	wakeAll(woken)
	waits.finish()
	return true, nil
}

// checkIncarnationLocked checks that f is the registered incarnation of a replica. No other process
// may read uncommitted records (KIP-903).
func (p *Partition) checkIncarnationLocked(f Follower) (uuid.UUID, error) {
	for _, peer := range p.mu.peers {
		if peer.Broker != f.Broker {
			continue
		}
		if BrokerEpoch(peer.Incarnation) != f.Epoch {
			return uuid.UUID{}, &StaleBrokerError{Broker: f.Broker}
		}
		return peer.Incarnation, nil
	}
	return uuid.UUID{}, &NotReplicaError{Broker: f.Broker}
}

// attachLocked adds a follower's cursor to the partition, so that appends queue it.
func (p *Partition) attachLocked(c *cursor) {
	if !c.attached {
		c.attached = true
		p.mu.cursors = append(p.mu.cursors, c)
	}
}

// detachCursor removes a follower's cursor from the partition.
func (p *Partition) detachCursor(c *cursor) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, o := range p.mu.cursors {
		if o == c {
			c.attached = false
			p.followerLeftLocked(c)
			p.mu.cursors = append(p.mu.cursors[:i], p.mu.cursors[i+1:]...)
			return
		}
	}
}

// followerLeftLocked notifies the leader's state machine that a cursor's session no longer counts
// for this partition.
func (p *Partition) followerLeftLocked(c *cursor) {
	if p.mu.lead != nil {
		p.mu.lead.RecordFollowerLeftSession(c.session.follower.Broker, c.session)
	}
}

// dropCursorsLocked fails all followers' cursors with err, because the leadership has ended.
func (p *Partition) dropCursorsLocked(err error) {
	for _, c := range p.mu.cursors {
		c.attached, c.err = false, err
		c.session.enqueueAndWake(c, noDelay)
	}
	p.mu.cursors = nil
}
