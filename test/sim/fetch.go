package sim

import (
	"errors"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	product "github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/incomplete"
)

// parkedFetch is a fetch that waits at a leader for new records.
type parkedFetch struct {
	again func()
	over  bool
}

// wake retries the parked fetches.
func (r *replica) wake() {
	parked := r.parked
	r.parked = nil
	for _, p := range parked {
		if !p.over {
			p.over = true
			r.n.schedule(0, p.again)
		}
	}
}

// park calls again when the replica is woken, or after fetchWait.
func (r *replica) park(again func()) {
	p := &parkedFetch{again: again}
	r.parked = append(r.parked, p)
	r.n.schedule(fetchWait, func() {
		if !p.over {
			p.over = true
			again()
		}
	})
}

// followerStream is a leader's state for streaming records to one follower.
type followerStream struct {
	sender replication.SendAheadSender
	latest *followerFetch // only this one is served
}

// followerFetch is a follower's request, with the function that responds to it.
type followerFetch struct {
	replication.FollowerFetchState
	replication.FetchRequest
	grant replication.SendAheadWindow
	reply func(replication.SendAheadPosition, replication.FetchResponse, []byte)
}

// fetch takes the follower's next step.
func (r *replica) fetch() {
	f, leader := r.follower, r.n.w.nodeByID(r.view.Leader)
	if f == nil || leader == nil || r.inFlight != 0 || r.n.w.now < r.n.fetchesFrom || r.log.IncompleteMark().HasHoles() {
		return
	}
	for f.Phase() == replication.PhasePreparing {
		if !r.applyToLog(f.InitialTruncation(r.state(), &r.tail), nil) {
			return // the write failed; the next tick retries
		}
	}
	switch a := f.NextAction(r.state()); a.Kind {
	case replication.ActionSendFetch:
		r.sendFetch(leader)
	case replication.ActionCompareBatches:
		r.verifyLog(leader)
	case replication.ActionRestartAtArchive:
		archiver{r}.restartFollower(a.LogStart)
	}
}

// sendFetch sends the follower's next request to the leader.
func (r *replica) sendFetch(leader *node) {
	f := r.follower
	r.n.w.fetches++
	id, state := r.n.w.fetches, r.state()
	r.inFlight = id
	q := &followerFetch{FetchRequest: f.NextFetch(state), grant: r.receiver.NextWindow(id, int32(4*r.n.w.o.FetchBytes))}
	q.FollowerFetchState = replication.FollowerFetchState{
		Member: r.n.self(), End: q.From, LogStart: state.Start, HighWatermark: state.HighWatermark,
		Synced: r.log.SyncedEnd(), Session: replication.FollowerContact{Sent: r.n.mono(), Received: r.n.mono()},
		AgreedStart: r.agreedStart(),
	}
	// Responses use either connection, and are reordered more freely than in the product.
	q.reply = func(at replication.SendAheadPosition, a replication.FetchResponse, p []byte) {
		lane := toReplica
		if len(p) > 0 && r.n.w.chance(0.25) {
			lane = toReplicaInBulk
		}
		r.n.w.net.send(leader.conn(r.n, lane), func() {
			r.n.deliver(func() {
				if r.follower == f && !f.Paused() {
					r.handleResponse(at, a, p)
				}
			})
		})
	}
	c := r.n.conn(leader, toReplica)
	r.n.w.net.request(c, func() { leader.deliver(func() { leader.serveFollower(r.part, q) }) })
	r.n.schedule(fetchTimeout, func() {
		if r.inFlight == id {
			c.broken = true
			r.inFlight = 0
			r.receiver.EndRun()
			r.fetch()
		}
	})
}

// verifyLog compares the log with the leader's, without simulated network delay.
func (r *replica) verifyLog(n *node) {
	leader := n.replicas[r.part]
	if !n.up || leader == nil || leader.leader == nil || leader.view.LeaderEpoch != r.view.LeaderEpoch {
		return
	}
	a, err := r.follower.CompareBatches(r.state(), r.sample, leader.sample)
	if err != nil {
		r.n.w.fail("%s: %v", r, err)
	}
	r.execute(a, nil)
}

func (r *replica) sample(offset int64) (replication.LogSample, error) {
	return product.SampleLog(r.log, offset)
}

// serveFollower handles a follower's request on the leader.
func (n *node) serveFollower(p part, q *followerFetch) {
	r := n.replicas[p]
	if r == nil || r.leader == nil {
		q.respondWithoutRecords(replication.FetchResponse{Failure: replication.FetchFailureLeaderUnavailable})
		return
	}
	to := r.followerStreams[q.Broker]
	if to == nil {
		to = &followerStream{}
		r.followerStreams[q.Broker] = to
	}
	to.latest = q
	to.sender.RecordFetch(q.From, q.grant)
	r.serve(to, q, false)
}

func (q *followerFetch) respondWithoutRecords(a replication.FetchResponse) {
	q.reply(replication.SendAheadPosition{Run: q.grant.Run, From: q.From}, a, nil)
}

func (r *replica) serve(to *followerStream, q *followerFetch, waited bool) {
	if to.latest != q {
		return
	}
	if r.leader == nil || r.followerStreams[q.Broker] != to {
		q.respondWithoutRecords(replication.FetchResponse{Failure: replication.FetchFailureLeaderUnavailable})
		return
	}
	q.Committable = q.End
	if r.fsync {
		q.Committable = q.Synced
	} else {
		r.n.w.oracleOf(r.part).usedCache = true
	}
	log := replication.LeaderLog{Start: r.log.Start(), LocalStart: r.log.LocalStart(), End: r.log.End(), EndOf: r.endOf}
	log.EpochAt = func(offset int64) metadata.LeaderEpoch { return metadata.LeaderEpoch(r.log.EpochAt(offset)) }
	a, effects := r.leader.ValidateFetch(q.FollowerFetchState, q.FetchRequest, log, r.n.mono())
	r.applyEffects(effects)
	a.LossPoint, a.LogStart, a.AgreedStart = r.log.IncompleteMark().LossPoint, r.log.Start(), r.agreedStart()
	a.Removals.Below, a.Removals.Version = r.log.TombstoneRemovals().OffsetAndVersion()
	if a.Failure != replication.FetchFailureNone || a.Diverging != nil {
		q.respondWithoutRecords(a)
		return
	}
	v := replication.CheckFollowerLogStart(q.FollowerFetchState, q.FetchRequest, r.view.IsEligibleLeader(q.Broker),
		r.leader.EpochStart(), r.state(),
		r.log.StartState())
	if v.Wait {
		a.Failure = replication.FetchFailureLeaderUnavailable
	}
	a.MustRebuild = v.MustRebuild
	if v.MustRebuild || v.Wait {
		q.respondWithoutRecords(a)
		return
	}
	r.leader.RecordFollowerLogStart(v.AdoptOffset)
	q.LeaderSynced = r.log.SyncedEnd()
	r.applyEffects(r.leader.RecordFetch(q.FollowerFetchState, r.n.mono()))
	if sent := q.Session.LastContact().Sent; sent.After(r.fetchedAt) {
		r.fetchedAt = sent
	}
	a.HighWatermark, a.LogStart, a.AgreedStart = r.log.HighWatermark(), r.log.Start(), r.agreedStart()
	r.sendRecords(&to.sender, q, a)
	if waited && !to.sender.InFlight() {
		q.reply(to.sender.NextPosition(), a, nil)
	} else if !waited || r.n.mono().Sub(q.Session.LastContact().Sent) < fetchTimeout {
		r.park(func() { r.serve(to, q, true) })
	}
}

// sendRecords sends as many responses with records as the follower's grant allows.
func (r *replica) sendRecords(s *replication.SendAheadSender, q *followerFetch, a replication.FetchResponse) {
	for !s.InFlight() || s.MaySend(r.log.End()) {
		at, next := s.NextPosition(), int64(0)
		bytes, err := r.read(at.From, r.log.End(), r.n.w.o.FetchBytes)
		if err != nil {
			r.n.w.fail("%s: read at %d: %v", r, at.From, err)
		}
		if len(bytes) == 0 {
			return
		}
		for b, rest, err := batch.SplitFirst(bytes); err == nil; b, rest, err = batch.SplitFirst(rest) {
			next = b.NextOffset()
		}
		s.RecordSent(at, next, len(bytes))
		q.reply(at, a, bytes)
	}
}

// handleResponse executes the follower's action for a response.
func (r *replica) handleResponse(at replication.SendAheadPosition, a replication.FetchResponse, p []byte) {
	var current bool
	if a.Request, current = r.receiver.RequestFor(at, r.follower.NextFetch(r.state())); !current {
		return
	}
	r.inFlight = 0
	if b, _, err := batch.SplitFirst(p); err == nil {
		a.FirstBase, a.FirstEnd = b.BaseOffset(), b.NextOffset()
	}
	if r.n.w.now < r.n.ignoreBoundsUntil && a.Failure == replication.FetchFailureNone { // as if the next response never came
		a.HighWatermark, a.LogStart = min(a.HighWatermark, r.log.HighWatermark()), min(a.LogStart, r.log.Start())
	}
	r.execute(r.follower.HandleResponse(a, r.state(), r.endOf), p)
}

// execute performs a follower's action. If it does not fetch again immediately, the next tick does.
func (r *replica) execute(action replication.FollowerAction, p []byte) {
	if action = r.follower.BeginAction(action); action.Kind != replication.ActionAppend {
		r.receiver.EndRun()
	}
	switch action.Kind {
	case replication.ActionQuarantine:
		r.quarantine(action.Quarantine)
		r.follower.MarkQuarantined(action.Quarantine)
		r.fetch()
	case replication.ActionRestartAtArchive:
		archiver{r}.restartFollower(action.LogStart)
	case replication.ActionStopAndRebuild:
		r.checkRefill()
		r.rebuild()
	case replication.ActionRebuild:
		r.n.w.rebuilds++
		r.n.w.checkRebuild(r)
		r.rebuild()
	case replication.ActionTakeOverLeadership:
		r.takeOver()
	case replication.ActionWait, replication.ActionRetryFetch, replication.ActionRejectTruncation:
		if action.Resign {
			r.rebuild()
		}
	default:
		if !r.applyToLog(action, p) {
			r.receiver.EndRun()
		} else if action.Kind == replication.ActionAppend {
			r.receiver.RecordAppend(len(p))
		}
		if !r.n.cannotWrite() {
			r.fetch()
		}
	}
}

// applyToLog applies a follower's action to its log, and reports whether that succeeded.
func (r *replica) applyToLog(a replication.FollowerAction, p []byte) bool {
	epoch := int32(r.view.LeaderEpoch)
	var err error
	switch a.Kind {
	case replication.ActionAppend:
		r.changeMark(incomplete.Mark{LossPoint: a.LossPoint}.Merge)
		err = r.log.TombstoneRemovals().InheritFromLeader(a.InheritRemovals.Below, a.InheritRemovals.Version)
		if err == nil && len(p) > 0 {
			if _, err = r.log.AppendAsFollower(epoch, p); err == nil {
				r.trackTruncation() // the log may have restarted
				err = r.trackBatches(p)
			}
		}
		joins := !slices.Contains(r.view.ISR, r.n.id) && r.log.SyncedEnd() < r.log.End()
		if err == nil && ((r.fsync || r.leaderAsksForSyncs()) && len(p) > 0 || joins) {
			r.requestSync()
		}
		if err == nil && r.follower.CaughtUp(a, len(p), r.state()) {
			r.follower.VerifyTailIfCaughtUp(a, len(p), r.state(), &r.tail)
			r.changeMark(incomplete.Mark.AfterCatchUp)
		}
		r.setHighWatermark(a.HighWatermark)
		if err == nil && (a.LogStart > r.log.Start() || a.AgreedStart > r.agreedStart()) {
			r.raiseStart(func(to int64) error { return r.log.StartState().FollowLeader(to, a.AgreedStart) }, a.LogStart)
		}
	case replication.ActionTruncate:
		r.n.w.logf("%s cuts its log from %d to %d", r, r.log.End(), a.To)
		r.n.w.noteTruncation(r, a.To)
		err = r.log.TruncateTo(epoch, a.To)
		r.trackTruncation()
	case replication.ActionTruncateFully:
		r.n.w.logf("%s begins anew at %d", r, a.To)
		if err = r.log.TruncateFully(epoch, a.To); err == nil {
			r.base, r.recs = a.To, nil
		}
	}
	var stale *commitlog.StaleEpochError
	var gap *commitlog.ContinuityError
	if err != nil && !errors.As(err, &stale) && !errors.As(err, &gap) && !isDiskUnwritable(err) {
		r.n.w.fail("%s: %v", r, err)
	}
	return err == nil
}

// changeISR asks the controller for another ISR.
func (n *node) changeISR(r *replica, p *replication.ISRProposal) {
	leader := r.leader
	n.w.logf("%s proposes isr %v at epoch %d", r, brokersOf(p.ISR), p.PartitionEpoch)
	if n.w.o.FailOnISRExpansion {
		n.w.chaos.failOnISRExpansion(r, p)
	}
	n.proposeISR(r.part, p, func(o replication.ProposalOutcome) {
		if r.leader == leader && leader != nil {
			r.applyEffects(leader.ProposalDone(p, o, n.mono()))
		}
	})
}

func brokersOf(ms []metadata.Member) []metadata.BrokerID {
	ids := make([]metadata.BrokerID, len(ms))
	for i, m := range ms {
		ids[i] = m.Broker
	}
	return ids
}
