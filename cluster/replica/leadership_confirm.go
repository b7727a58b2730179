package replica

import (
	"cmp"
	"math"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Lease reports to the leaders on this broker whether the process was paused, and when the
// controller last confirmed their leaderships. *cluster.LeadershipLease implements it. Its methods
// do not block.
type Lease interface {
	// Resumed, Confirmed and LastControllerContact return the fields of replication.LeaseState.
	Resumed() time.Time
	Confirmed() time.Time
	LastControllerContact() time.Time
	// Renew asks the controller for a confirmation, unless the last confirmation began at the given
	// time or later.
	Renew(since time.Time)
}

// renewInterval is the age at which the controller's confirmation is renewed while a leader depends
// on it. A confirmation is valid for at least four times as long.
const renewInterval = 500 * time.Millisecond

// confirmLookahead is how far into the future a leadership check is valid. The last fetch of a
// healthy follower confirms the leadership for longer than that.
const confirmLookahead = time.Second

// leadershipConfirmer delays requests while this broker is not sure that it still leads a
// partition. A leader that was paused or cut off from the network may have been replaced without
// knowing it. It would then report a stale log end to consumers, or append records that are
// truncated later.
//
// Recent fetches of the followers confirm a leadership, and so does the controller; see
// replication.Leader.CheckLeadership. Without a confirmation a request waits, because the cause is
// usually a short stall, and a rejection would cost the client a metadata refresh and could reorder
// its records. Requests are rejected only once the leadership has expired
// (replication.LeadershipStatus.Expired).
//
// A request waits in its handler, so the later requests of its connection stay behind it and keep
// their order. It polls, because waits are rare and a confirmation has several sources.
type leadershipConfirmer struct {
	lease             Lease // if nil, no request waits and no leadership expires
	log               *rateLimitedLog
	waits, rejections [replication.NumUnconfirmedReasons]atomic.Int64
	fetches           fetchSignal
}

func (c *leadershipConfirmer) evidence() replication.LeaseState {
	if c.lease == nil {
		return replication.LeaseState{}
	}
	return replication.LeaseState{
		Resumed: c.lease.Resumed(), Confirmed: c.lease.Confirmed(),
		LastControllerContact: c.lease.LastControllerContact(),
	}
}

// unconfirmedAfterPause reports whether the process was paused and the controller has not confirmed
// its leaderships since.
func (e *env) unconfirmedAfterPause() bool {
	return e.confirmer.lease != nil && !e.confirmer.lease.Resumed().IsZero()
}

func (c *leadershipConfirmer) requestConfirmation(since time.Time) {
	if c.lease != nil {
		c.lease.Renew(since)
	}
}

// check returns whether the leadership that r describes is confirmed, and asks the controller or
// the followers for a confirmation if one is needed. It returns an error if that leadership has
// ended.
func (c *leadershipConfirmer) check(p *Partition, r *role) (replication.LeadershipStatus, error) {
	evidence := c.evidence() // read first, because it must not be newer than the role
	p.mu.Lock()
	defer p.mu.Unlock()
	if current := p.role.Load(); p.mu.lead == nil || current.meta.LeaderEpoch != r.meta.LeaderEpoch {
		return replication.LeadershipStatus{}, cmp.Or(current.err, current.notLeaderError())
	}
	now := p.env.mono()
	s := p.mu.lead.CheckLeadership(evidence, now)
	s.Expired = s.Expired && c.lease != nil
	if unconfirmed := s.Reason != replication.UnconfirmedReasonNone; unconfirmed != p.maybeUnconfirmed.Load() {
		p.maybeUnconfirmed.Store(unconfirmed)
	}
	var until time.Duration
	if ahead := now.Add(confirmLookahead); s.Reason == replication.UnconfirmedReasonNone && p.mu.lead.StaysConfirmed(now, ahead) {
		until = ahead.Sub(p.env.began)
	}
	p.confirmedUntil.Store(int64(until))
	if s.NeedsController {
		c.requestConfirmation(now.Add(-renewInterval))
	}
	if s.Reason == replication.UnconfirmedReasonProcessPaused && !s.Expired {
		p.triggerFetchesLocked()
	}
	return s, nil
}

// confirmationClock returns the current time for stillConfirmed, in nanoseconds. After a pause of
// the process it returns a time at which every confirmation has expired.
func (e *env) confirmationClock() int64 {
	if e.unconfirmedAfterPause() {
		return math.MaxInt64
	}
	return int64(e.mono().Sub(e.began))
}

// stillConfirmed reports, without a lock, whether the last check has shown that the leadership
// that r describes is confirmed at the time now.
func (p *Partition) stillConfirmed(r *role, now int64) bool {
	return now < p.confirmedUntil.Load() && p.role.Load() == r
}

// awaitRead waits until the leadership that r describes is confirmed, so that a read cannot be
// stale. It returns an error if the leadership ends or expires first.
func (c *leadershipConfirmer) awaitRead(p *Partition, r *role) error {
	if len(r.meta.Replicas) == 1 {
		return r.checkLeader()
	}
	confirmed := func(s replication.LeadershipStatus) bool { return s.Reason == replication.UnconfirmedReasonNone }
	return c.await(p, r, confirmed, func() bool { return true })
}

// awaitAppend waits until the leader may append, at most until deadline. It usually takes no lock.
func (c *leadershipConfirmer) awaitAppend(p *Partition, r *role, deadline time.Time) error {
	if !p.maybeUnconfirmed.Load() && (len(r.meta.Replicas) == 1 || !p.env.unconfirmedAfterPause()) {
		return nil
	}
	return c.await(p, r, replication.LeadershipStatus.AllowsAppends, func() bool { return p.env.mono().Before(deadline) })
}

// await polls the leadership's status until the function enough returns true for it. It returns an
// error when the leadership ends or expires, or when mayWait returns false.
func (c *leadershipConfirmer) await(p *Partition, r *role, enough func(replication.LeadershipStatus) bool, mayWait func() bool,
) error {
	s, err := c.check(p, r)
	pending := func() bool { return err == nil && !enough(s) && !s.Expired && c.lease != nil && mayWait() }
	if pending() {
		reason, began := s.Reason, p.env.mono()
		c.waits[reason].Add(1)
		poll(func() bool {
			s, err = c.check(p, r)
			return pending()
		})
		if reason != replication.UnconfirmedReasonVerifyingLog { // verifying is part of every restart, so it is not logged
			c.log.warn("requests were delayed while this broker confirmed that it is still the partition leader",
				reason.String(),
				"topic", p.Topic(), "partition", p.Index(), "waited", p.env.mono().Sub(began).String())
		}
	}
	if err != nil || enough(s) {
		return err
	}
	c.rejections[s.Reason].Add(1)
	if s.Reason != replication.UnconfirmedReasonVerifyingLog || s.Expired {
		c.log.warn("rejecting requests because this broker cannot confirm that it is still the partition leader",
			s.Reason.String(),
			"topic", p.Topic(), "partition", p.Index(), "epoch", r.meta.LeaderEpoch)
	}
	return r.unconfirmedError()
}

// poll calls pending with a backoff until it returns false.
func poll(pending func() bool) {
	backoff := timeutil.Backoff{First: 250 * time.Microsecond, Max: 50 * time.Millisecond}
	for n := 0; pending(); n++ {
		time.Sleep(backoff.Delay(n))
	}
}

// leadershipExpired reports whether this broker leads p, but has had no confirmation for so long
// that it rejects requests. It usually takes no lock.
func (c *leadershipConfirmer) leadershipExpired(p *Partition) bool {
	if !p.maybeUnconfirmed.Load() {
		return false
	}
	s, _ := c.check(p, p.role.Load()) // if the leadership has ended, s is zero
	return s.Expired
}

// LeadershipExpired reports whether this broker leads a partition according to its image, but has probably
// been replaced. Clients must not be sent to it.
func (s *Set) LeadershipExpired(topic uuid.UUID, index int32) bool {
	p, err := s.ByID(topic, index)
	return err == nil && s.env.confirmer.leadershipExpired(p)
}

// ExpiredLeaderships counts the partitions that this broker leads according to its image, although
// it has probably been replaced. See LeadershipExpired.
func (s *Set) ExpiredLeaderships() (n int) {
	for p := range s.partitions {
		n += oneIf(s.env.confirmer.leadershipExpired(p))
	}
	return n
}

// IsolatedFromController reports whether this broker has had no contact with any controller for so
// long that its image may be out of date.
func (s *Set) IsolatedFromController() bool { return s.env.isolated() }

func (e *env) isolated() bool {
	if e.confirmer.lease == nil {
		return false
	}
	x, since := e.confirmer.evidence(), e.mono().Add(-replication.IsolationTimeout)
	return x.LastControllerContact.Before(since) && x.Resumed.Before(since)
}

// IsolatedWithoutLeadership reports whether this broker is isolated and has no confirmed
// leadership. A broker that is only isolated may be in a cluster that has lost its quorum, and can
// then still serve its clients.
func (s *Set) IsolatedWithoutLeadership() bool { return !s.serves.Load() && s.IsolatedFromController() }

// mayHaveCutOffFollowers is a cheap test that is true whenever Partition.isCutOffFromLeader can be.
func (e *env) mayHaveCutOffFollowers() bool {
	return e.confirmer.lease != nil && (!e.impaired().AllHealthy() || e.isolated())
}

// isCutOffFromLeader reports whether a follower cannot reach its leader because of a network
// partition or an impairment. Such a follower must not respond to a consumer that there are no new
// records, because the consumer would stay with it for minutes.
func (p *Partition) isCutOffFromLeader() bool {
	return p.env.mayHaveCutOffFollowers() && !p.env.following(p)
}

// eagerPoll is how long fetchSignal.poll rechecks its condition after every fetch of a follower.
// The time is limited because each check triggers another fetch.
const eagerPoll = 2 * time.Millisecond

// fetchSignal wakes the goroutines that wait for the next fetch of any follower. A timer would be
// too slow: the fetch arrives within a tenth of a millisecond, but an idle process sleeps for at
// least a whole one.
type fetchSignal struct{ next atomic.Pointer[chan struct{}] }

func (s *fetchSignal) notify() {
	if next := s.next.Load(); next != nil && s.next.CompareAndSwap(next, nil) {
		close(*next)
	}
}

func (s *fetchSignal) subscribe() <-chan struct{} {
	for {
		if next := s.next.Load(); next != nil {
			return *next
		}
		s.next.CompareAndSwap(nil, new(make(chan struct{})))
	}
}

// poll calls pending until it returns false: at first after each fetch, and then with a backoff.
func (s *fetchSignal) poll(pending func() bool) {
	late := time.After(eagerPoll)
	for fetched := s.subscribe(); pending(); fetched = s.subscribe() {
		select {
		case <-fetched:
		case <-late:
			poll(pending)
			return
		}
	}
}
