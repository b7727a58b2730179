package group

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

type phase int

const (
	phaseJoin phase = iota
	phaseSync
	phaseStable
)

// simClient is a simulated consumer. It joins, syncs, fetches the committed offsets of its
// partitions, and continues from there, committing as it goes. It makes one call at a time, and its
// requests arrive in the order in which it sent them.
type simClient struct {
	s        *sim
	name     string
	instance string
	twoStep  bool
	skip     bool
	topics   string
	rebal    time.Duration

	alive       bool
	incarnation int
	stalled     time.Duration // it does nothing until then
	phase       phase
	id          string
	generation  int32
	lead        []JoinMember
	skipped     bool
	owned       []int32
	at          map[int32]int64 // next offset to commit
	atGen       string          // the coordinator incarnation and generation of those offsets

	call    int           // the call whose response it waits for
	arrival time.Duration // of its latest request
}

func (s *sim) newClient(i int) *simClient {
	c := &simClient{s: s, name: "c" + strconv.Itoa(i), topics: "t", rebal: s.between(5*time.Second, 20*time.Second).Truncate(time.Millisecond)}
	if s.rng.IntN(3) == 0 {
		c.instance = "i" + strconv.Itoa(i)
	}
	c.twoStep, c.skip = s.rng.IntN(3) > 0, s.rng.IntN(2) == 0
	return c
}

// start starts or restarts the consumer, without any state.
func (c *simClient) start() {
	c.incarnation++
	c.alive, c.phase, c.id, c.generation, c.owned, c.at, c.atGen = true, phaseJoin, "", -1, nil, map[int32]int64{}, ""
	c.next(c.incarnation)
}

// injectFault may inject a fault into the consumer.
func (c *simClient) injectFault() {
	s := c.s
	switch s.rng.IntN(4) {
	case 0:
		c.crash()
	case 1:
		if c.id != "" && c.alive && c.instance == "" {
			c.send(&LeaveRequest{Members: []LeavingMember{{MemberID: c.id}}})
		}
		c.crash()
	case 2:
		c.stalled = s.now + s.between(0, 25*time.Second)
	case 3:
		c.topics = [...]string{"t", "t,u"}[s.rng.IntN(2)]
		if c.phase == phaseStable {
			c.phase = phaseJoin
		}
	}
}

// crash stops the consumer without a LeaveGroup request. It may restart later.
func (c *simClient) crash() {
	c.alive = false
	incarnation := c.incarnation
	if c.s.rng.IntN(4) > 0 {
		c.s.after(c.s.between(0, 15*time.Second), func() {
			if !c.alive && c.incarnation == incarnation {
				c.start()
			}
		})
	}
}

// next makes the next call, unless the consumer has crashed since the call was scheduled.
func (c *simClient) next(incarnation int) {
	s := c.s
	if !c.alive || c.incarnation != incarnation {
		return
	}
	if c.stalled > s.now {
		s.after(c.stalled-s.now, func() { c.next(incarnation) })
		return
	}
	if c.phase == phaseJoin && c.generation >= 0 && c.id != "" && s.chance(0.3) {
		c.send(c.commit()) // for the partitions that it believes it owns
		return
	}
	switch c.phase {
	case phaseJoin:
		c.send(&JoinRequest{
			MemberID: c.id, InstanceID: c.instance, ClientID: c.name, ProtocolType: "consumer",
			RequireKnownMemberID: c.twoStep, SkipAssignment: c.skip,
			Protocols:      []Protocol{{"range", subscription(strings.Split(c.topics, ",")...)}},
			SessionTimeout: 6 * time.Second, RebalanceTimeout: c.rebal,
		})
		if len(c.owned) > 0 && s.chance(0.3) {
			c.sendLateCommit()
		}
	case phaseSync:
		c.send(&SyncRequest{MemberID: c.id, InstanceID: c.instance, Generation: c.generation, Assignments: c.assignments()})
	case phaseStable:
		if s.rng.IntN(2) == 0 {
			c.send(c.commit())
		} else {
			c.send(&HeartbeatRequest{MemberID: c.id, InstanceID: c.instance, Generation: c.generation})
		}
	}
}

// assignments distributes the partitions, if the consumer is the leader.
func (c *simClient) assignments() []Assignment {
	if len(c.lead) == 0 || c.skipped {
		return nil
	}
	out := make([]Assignment, len(c.lead))
	for i, m := range c.lead {
		out[i].MemberID = m.MemberID
	}
	for p := range simPartitions {
		a := &out[p%len(out)]
		a.Data = append(a.Data, byte('0'+p))
	}
	return out
}

// commit commits the next offset of what the consumer owns.
func (c *simClient) commit() *CommitRequest {
	r := &CommitRequest{MemberID: c.id, InstanceID: c.instance, Generation: c.generation, Retention: -1}
	for _, p := range c.owned {
		c.at[p]++
		r.Offsets = append(r.Offsets, OffsetToCommit{Topic: "t", Partition: p, Offset: c.at[p]})
	}
	return r
}

// send sends a request, and stops waiting for the response after a timeout.
func (c *simClient) send(r Request) {
	s := c.s
	c.call++
	call, incarnation := &simCall{c: c, n: c.call, req: r}, c.incarnation
	c.arrival = max(c.arrival, s.now+s.between(time.Millisecond, 50*time.Millisecond))
	at := c.arrival - s.now
	if !s.chance(0.05) {
		s.after(at, func() { s.arrive(call) })
	}
	if s.chance(0.05) {
		s.after(at, func() { s.arrive(&simCall{c: c, n: -1, req: r}) })
	}
	patience := 3 * time.Second
	if _, ok := r.(*JoinRequest); ok {
		patience += c.rebal
	}
	s.after(patience, func() {
		if c.call == call.n && c.incarnation == incarnation {
			c.call++
			c.next(incarnation)
		}
	})
}

// sendLateCommit commits on another connection while the consumer joins, so the commit may arrive
// too late.
func (c *simClient) sendLateCommit() {
	c.arrival += c.s.between(0, 3*time.Second)
	call := &simCall{c: c, n: -1, req: c.commit()}
	c.s.after(c.arrival-c.s.now, func() { c.s.arrive(call) })
}

// handleReply handles the reply to a call.
func (c *simClient) handleReply(call *simCall, r Reply) {
	if !c.alive || call.n != c.call {
		return
	}
	c.call++
	delay := c.s.between(50*time.Millisecond, 1500*time.Millisecond)
	if r.Err != nil {
		c.handleError(r.Err)
	} else {
		delay = c.handleResponse(r.Response, delay)
	}
	incarnation := c.incarnation
	c.s.after(delay, func() { c.next(incarnation) })
}

// handleError decides what the consumer does after an error.
func (c *simClient) handleError(err error) {
	var reserved *MemberIDRequiredError
	switch {
	case errors.As(err, &reserved):
		c.id = reserved.MemberID
	case errors.Is(err, ErrUnknownMember):
		c.id, c.generation, c.phase, c.owned = "", -1, phaseJoin, nil
	case errors.Is(err, ErrIllegalGeneration), errors.Is(err, ErrGenerationWithoutGroup), errors.Is(err, ErrRebalanceInProgress):
		c.phase = phaseJoin
	case errors.Is(err, ErrFencedInstance):
		// The consumer's place was taken by its own next incarnation, or by a request of its own
		// that arrived twice. Start again.
		c.id, c.generation, c.phase, c.owned = "", -1, phaseJoin, nil
	case errors.Is(err, errUnavailable):
	default:
		c.s.failf("%s is refused: %v", c.name, err)
	}
}

// handleResponse continues after a successful response.
func (c *simClient) handleResponse(a Response, delay time.Duration) time.Duration {
	switch a := a.(type) {
	case *JoinResponse:
		if c.generation != a.Generation {
			c.owned = nil // from the previous generation
		}
		c.id, c.generation, c.lead, c.skipped, c.phase = a.MemberID, a.Generation, nil, a.SkipAssignment, phaseSync
		if a.Leader == a.MemberID {
			c.lead = a.Members
		}
		return time.Millisecond
	case *SyncResponse:
		c.phase = phaseStable
		c.own(a.Assignment)
	}
	return delay
}

// own takes over the assigned partitions. It resumes at the committed offsets, but not below the
// commits that the consumer itself has sent in this generation, which may still be in flight.
func (c *simClient) own(assignment []byte) {
	generation := fmt.Sprintf("%s %d", c.id, c.generation)
	was := c.at
	c.owned, c.at = nil, map[int32]int64{}
	for _, b := range assignment {
		p := int32(b - '0')
		o, _ := c.s.g.Offset("t", p)
		c.owned = append(c.owned, p)
		c.at[p] = o.Offset
		if generation == c.atGen {
			c.at[p] = max(o.Offset, was[p])
		}
	}
	c.atGen = generation
}
