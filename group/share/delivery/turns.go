package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol"
)

// Some members fetch from one broker at a time, so that they hold no record that they cannot begin:
// librdkafka's, and those with a hard limit of records. They would sit out a whole wait at each
// empty broker while another one has work. So a broker keeps looking for records after it has
// answered such a member. When it has some, it asks the other brokers to end the member's turn, and
// they answer its current or next fetch at once.
//
// A member passes over a broker that has yet to confirm its acknowledgements, and can thereby use up
// a call without coming back. So the call is repeated, but only a few times for each request here:
// it cannot make a member spin, and an idle group causes no call. A lost call costs only the wait.
// A broker where the member has long had no wait to end is called less often.

const (
	// headStart is how long new records are left to the fetches that wait at this broker.
	headStart = time.Millisecond
	// A call is repeated after pauses that grow threefold from firstRepeat up to lastRepeat.
	firstRepeat, lastRepeat = 5 * time.Millisecond, 135 * time.Millisecond
	// turnCallPause is the time limit of a call, and the pause after one that was of no use.
	turnCallPause = time.Second
	// After a needless call, the pause is one part in unusedShare of the time for which calls have
	// been needless. It is at most lastRepeat, so that a repetition still gets through.
	unusedShare = 16
)

// turns is the part of a session that concerns its member's other brokers.
type turns struct {
	ended signal // another broker has records for the member
	acked signal // this broker has answered a ShareAcknowledge

	// Guarded by Service.mu.
	taken   bool                                // the member seems to fetch from one broker at a time
	dueAt   time.Duration                       // a member that comes back later has waited elsewhere
	endedAt time.Duration                       // since when ended is set
	paused  map[metadata.BrokerID]time.Duration // until when a broker is not called
}

// noteFetchLocked finds out whether the member takes turns. It also says so of one that is only
// slow, for which a few more calls do not matter.
func (t *turns) noteFetchLocked(now time.Duration, f *Fetch) {
	t.taken = t.taken || f.Exact || t.dueAt > 0 && now > t.dueAt
}

// endLocked ends the member's current or next wait. It returns for how long that was already due.
func (t *turns) endLocked(now time.Duration) (unused time.Duration) {
	select {
	case t.ended <- struct{}{}:
		t.endedAt = now
	default:
	}
	return now - t.endedAt
}

// callBack follows the answer to a request. It returns at the latest with the session's next fetch.
func (x *shareCall) callBack(ctx context.Context) {
	s, t := x.s, &x.session.turns
	if x.Epoch == CloseSession || x.Renewing || len(s.o.Set.Image().Brokers()) == 1 {
		return
	}
	if x.Fetch == nil {
		tick.Wake(t.acked)
		return
	}
	if !x.mayWaitElsewhere() {
		return
	}
	for pause := firstRepeat; x.awaitRecords(ctx); {
		s.endTurns(x.session)
		var again <-chan time.Time
		if pause <= lastRepeat {
			again = time.After(pause)
		}
		select {
		case <-again:
			pause *= 3
		case <-t.acked:
			pause = firstRepeat
		case <-x.waiting.Done():
		case <-ctx.Done():
		}
	}
}

// endTurns asks all other brokers to answer the member.
func (s *Service) endTurns(ss *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.o.Set.Image().Brokers() {
		if b.ID != s.o.BrokerID && !b.Fenced && s.now() >= ss.turns.paused[b.ID] {
			s.tasks.Go(func(ctx context.Context) { s.endTurnAt(ctx, b.ID, ss) })
		}
	}
}

// mayWaitElsewhere notes the end of a fetch, and frees its results. A member that has got records
// without being ready to wait comes back by itself.
func (x *shareCall) mayWaitElsewhere() bool {
	hurried := x.Fetch.MaxWait == 0 && slices.ContainsFunc(x.results, func(r *Result) bool { return r.Bytes > 0 })
	x.results, x.index = nil, nil
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	x.session.turns.dueAt = x.s.now() + x.Fetch.MaxWait/2
	return x.session.turns.taken && !hurried
}

// awaitRecords reports whether records have become available before the session's next fetch.
func (x *shareCall) awaitRecords(ctx context.Context) bool {
	wake := make(signal, 1)
	appends := replica.Waiter{Wake: func() { tick.Wake(wake) }}
	for ctx.Err() == nil && x.waiting.Err() == nil {
		var watched []fetchedPartition
		for _, q := range x.s.openQueues(x.Group, x.fetchable) {
			watched = append(watched, q.watched(wake))
		}
		found := slices.ContainsFunc(watched, x.isNeededAt)
		if !found {
			park(&appends, watched)
			select {
			case <-wake:
				tick.Sleep(x.waiting.Done(), headStart)
			case <-x.waiting.Done():
			case <-ctx.Done():
			}
			appends.Disarm()
			appends.Unpark()
		}
		for _, src := range watched {
			src.unwatch(wake)
		}
		if found {
			return true
		}
	}
	return false
}

// isNeededAt reports whether the member's fetch would read the log, at least after its own
// acknowledgements. It is also true if the leader has changed, which the member should learn.
func (x *shareCall) isNeededAt(src fetchedPartition) bool {
	ends, err := src.part.Ends(src.epoch)
	if err != nil || !src.ready {
		return err != nil
	}
	src.mu.Lock()
	defer src.mu.Unlock()
	at, open := src.sharePartition.Next(0)
	if !open {
		_, open = src.sharePartition.HeldUpBy(x.s.now(), x.Member)
	}
	if src.sharePartition.Config.ReadCommitted {
		return open && at < ends.Stable
	}
	return open && at < ends.HighWatermark
}

func (s *Service) endTurnAt(ctx context.Context, broker metadata.BrokerID, ss *session) {
	ctx, cancel := context.WithTimeout(ctx, turnCallPause)
	defer cancel()
	req := &wire.PbEndTurn{Group: []byte(ss.key.group), Member: []byte(ss.key.member)}
	pause := turnCallPause
	if resp, err := wire.EndTurn.Call(ctx, s.o.TurnPeers, broker, req); err == nil && resp.GetHasSession() {
		pause = min(time.Duration(resp.GetUnusedMs()/unusedShare)*time.Millisecond, lastRepeat)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	ss.turns.paused[broker] = s.now() + pause
}

// TurnAPI returns the route on the cluster port with which other brokers end a member's turn.
func (s *Service) TurnAPI() protocol.API {
	return wire.EndTurn.Route(func(c *protocol.Call, req *wire.PbEndTurn) {
		resp := &wire.PbTurnEnded{}
		s.mu.Lock()
		if ss := s.sessions[sessionKey{string(req.GetGroup()), string(req.GetMember())}]; ss != nil {
			resp.HasSession, resp.UnusedMs = true, ss.turns.endLocked(s.now()).Milliseconds()
		}
		s.mu.Unlock()
		wire.EndTurn.Reply(c, resp)
	})
}
