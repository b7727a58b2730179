package group

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// largeGroup is a group with many members, which the test drives directly.
type largeGroup struct {
	*testDriver
	ids       []string
	joins     map[CallID]int  // -> member
	responses []*JoinResponse // the latest response of each member
	leader    int
	rounds    map[int32]int // generation -> number of responses
}

func newLargeGroup(t *testing.T, n int) *largeGroup {
	c := &largeGroup{
		testDriver: newTestDriver(t), ids: make([]string, n), joins: map[CallID]int{},
		responses: make([]*JoinResponse, n), rounds: map[int32]int{},
	}
	c.testDriver.onReply = func(r Reply) {
		i, ok := c.joins[r.Ticket]
		if !ok {
			return
		}
		if e, ok := errors.AsType[*MemberIDRequiredError](r.Err); ok {
			c.ids[i] = e.MemberID
			return
		}
		if a, ok := r.Response.(*JoinResponse); ok {
			c.responses[i] = a
			c.rounds[a.Generation]++
			if a.Leader == a.MemberID {
				c.leader = i
			}
		}
	}
	return c
}

// join sends member i's JoinGroup request, twice if the member has no id yet.
func (c *largeGroup) join(i int) {
	for range 2 {
		had := c.ids[i] != ""
		c.joins[c.tickets+1] = i
		c.decide(&JoinRequest{
			MemberID: c.ids[i], ClientID: "client", ProtocolType: "consumer", Protocols: []Protocol{{"range", subscription("t")}},
			SessionTimeout: 45 * time.Second, RebalanceTimeout: 5 * time.Minute, MemberIDSuffix: fmt.Sprintf("%04d", i), RequireKnownMemberID: true,
		})
		if had {
			return
		}
	}
}

// sync makes all members sync.
func (c *largeGroup) sync() {
	var as []Assignment
	for _, m := range c.responses[c.leader].Members {
		as = append(as, Assignment{m.MemberID, []byte(m.MemberID)})
	}
	for i, id := range c.ids {
		r := &SyncRequest{MemberID: id, Generation: c.responses[i].Generation}
		if i == c.leader {
			r.Assignments = as
		}
		c.decide(r)
	}
}

// A thousand members that start within seconds cause one rebalance, not a thousand. One more
// follows when half of them leave.
func TestManyMembersJoinInOneRebalance(t *testing.T) {
	const n = 1000
	c := newLargeGroup(t, n)
	for i := range n {
		c.join(i)
		c.advance(5 * time.Millisecond)
	}
	c.advance(4 * time.Second) // three delays, because a member joined during the second
	if c.rounds[1] != n {
		t.Fatalf("members by generation: %v", c.rounds)
	}
	c.sync()
	if d := c.g.Describe(); d.State != Stable || len(d.Members) != n || string(d.Members[n-1].Assignment) != d.Members[n-1].MemberID {
		t.Fatalf("%s with %d members", d.State, len(d.Members))
	}
	for i := range n / 2 {
		c.decide(&LeaveRequest{Members: []LeavingMember{{MemberID: c.ids[i]}}})
	}
	for i := n / 2; i < n; i++ {
		c.join(i)
	}
	if c.rounds[2] != n/2 || c.g.State() != CompletingRebalance {
		t.Fatalf("members by generation: %v, group is %s", c.rounds, c.g.State())
	}
	if h := c.g.RebalanceHistory(); len(h) != 2 || h[1].Cause != CauseMemberLeft || h[1].Members != n/2 {
		t.Errorf("history: %+v", h)
	}
}

func TestHeartbeatsExtendSessionDeadline(t *testing.T) {
	c := newLargeGroup(t, 100)
	for i := range c.ids {
		c.join(i)
	}
	c.advance(6 * time.Second)
	c.sync()
	ticks := 0
	for end := c.now.Mono + 10*time.Minute; c.now.Mono < end; {
		for _, id := range c.ids {
			c.decide(&HeartbeatRequest{MemberID: id, Generation: 1})
		}
		c.advanceTo(c.now.Mono + 3*time.Second)
		if at, ok := c.g.NextDeadline(); !ok {
			t.Fatal("nothing ends")
		} else if at <= c.now.Mono {
			ticks++
			c.handle(c.g.Tick(c.now))
		}
	}
	if c.g.State() != Stable {
		t.Fatalf("group is %s", c.g.State())
	}
	if ticks > 20 {
		t.Errorf("%d ticks had something to look at in ten minutes", ticks)
	}
}

func TestPendingMemberIDsAreBounded(t *testing.T) {
	s := newTestDriver(t)
	for i := range maxReserved + 10 {
		s.decide(&JoinRequest{
			ClientID: "x", ProtocolType: "consumer", Protocols: []Protocol{{"range", nil}},
			SessionTimeout: 10 * time.Second, RequireKnownMemberID: true, MemberIDSuffix: fmt.Sprintf("%06d", i),
		})
	}
	if n := len(s.g.classic.reserved); n != maxReserved {
		t.Errorf("%d ids", n)
	}
	if _, ok := s.g.classic.reserved["x-000009"]; ok {
		t.Error("the first ones are still there")
	}
	if _, ok := s.g.classic.reserved["x-000010"]; !ok {
		t.Error("more than necessary were dropped")
	}
	s.advance(10 * time.Second)
	if !s.g.IsRemovable() {
		t.Errorf("group is %s after the ids were dropped", s.g.State())
	}
}

func TestRebalanceHistoryIsBounded(t *testing.T) {
	s := newTestDriver(t)
	s.conf.InitialDelay = 0
	join := &JoinRequest{
		ClientID: "x", ProtocolType: "consumer", Protocols: []Protocol{{"range", nil}}, SessionTimeout: 10 * time.Second, MemberIDSuffix: "1",
		Reason: strings.Repeat("é", 200),
	}
	s.decide(join)
	s.advance(0)
	for i := range 2 * maxHistory {
		join.MemberID = "x-1"
		again := *join
		again.Protocols = []Protocol{{"range", []byte{byte(i)}}}
		s.decide(&again)
	}
	h := s.g.RebalanceHistory()
	if len(h) != maxHistory || h[maxHistory-1].Generation != 2*maxHistory+1 || h[0].Generation != maxHistory+2 {
		t.Errorf("%d rounds, %d to %d", len(h), h[0].Generation, h[len(h)-1].Generation)
	}
	if h[0].Reason != strings.Repeat("é", 127) {
		t.Errorf("reason of %d bytes", len(h[0].Reason))
	}
}

// Flexible versions carry longer names than a record holds.
func TestNamesTooLongToStoreAreRejected(t *testing.T) {
	long := strings.Repeat("x", maxString+1)
	join := func(change func(*JoinRequest)) *JoinRequest {
		r := &JoinRequest{
			ClientID: "c", ProtocolType: "consumer", Protocols: []Protocol{{"range", nil}},
			SessionTimeout: 10 * time.Second, MemberIDSuffix: "f",
		}
		change(r)
		return r
	}
	for _, tt := range []struct {
		name  string
		group string
		req   Request
		want  error
	}{
		{"group, join", long, join(func(*JoinRequest) {}), ErrInvalidGroupID},
		{"group, commit", long, &CommitRequest{Generation: -1, Retention: -1}, ErrInvalidGroupID},
		{"no group", "", join(func(*JoinRequest) {}), ErrInvalidGroupID},
		{"no group, sync", "", &SyncRequest{}, ErrInvalidGroupID},
		{"no group, heartbeat", "", &HeartbeatRequest{}, ErrInvalidGroupID},
		{"no group, leave", "", &LeaveRequest{}, ErrInvalidGroupID},
		{"no group, delete offsets", "", &DeleteOffsetsRequest{}, ErrInvalidGroupID},
		{"no group, commit", "", &CommitRequest{Generation: -1, Retention: -1}, nil}, // Kafka accepts this from old clients
		{"client", "g", join(func(r *JoinRequest) { r.ClientID = long[:maxString] }), ErrNameTooLong},
		{"instance", "g", join(func(r *JoinRequest) { r.InstanceID = long }), ErrNameTooLong},
		{"protocol", "g", join(func(r *JoinRequest) { r.Protocols[0].Name = long }), ErrNameTooLong},
		{"protocol type", "g", join(func(r *JoinRequest) { r.ProtocolType = long }), ErrNameTooLong},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newTestDriver(t)
			s.g = New(tt.group, &s.conf)
			var got error
			s.onReply = func(r Reply) { got = r.Err }
			s.decide(tt.req)
			if !errors.Is(got, tt.want) {
				t.Errorf("%v, want %v", got, tt.want)
			}
		})
	}
}

func BenchmarkHeartbeat(b *testing.B) {
	g, now := stableGroup(1000)
	r := &HeartbeatRequest{MemberID: "client-0500", Generation: 1}
	b.ReportAllocs()
	for b.Loop() {
		now.Mono += time.Millisecond
		if d := g.Decide(now, 1, r); d.Replies[0].Err != nil {
			b.Fatal(d.Replies[0].Err)
		}
	}
}

func BenchmarkCommit(b *testing.B) {
	g, now := stableGroup(1000)
	r := &CommitRequest{MemberID: "client-0500", Generation: 1, Retention: -1}
	for p := range int32(10) {
		r.Offsets = append(r.Offsets, OffsetToCommit{Topic: "t", Partition: p, Offset: 1})
	}
	b.ReportAllocs()
	for b.Loop() {
		d := g.Decide(now, 1, r)
		for _, rec := range d.Records {
			g.Apply(rec)
		}
		g.OnWriteCommitted(now, d.Write)
	}
}

func BenchmarkRebalance(b *testing.B) {
	g, now := stableGroup(1000)
	b.ReportAllocs()
	for b.Loop() {
		runRebalance(g, now, 1000, g.classic.generation)
	}
}

// stableGroup is a group of n members in generation 1.
func stableGroup(n int) (*Group, ClockReading) {
	conf := DefaultConfig()
	g, now := New("g", &conf), ClockReading{Mono: time.Hour, Wall: 1}
	for i := range n {
		g.Decide(now, CallID(i+1), &JoinRequest{
			ClientID: "client", ProtocolType: "consumer", Protocols: []Protocol{{"range", subscription("t")}}, SessionTimeout: 45 * time.Second,
			RebalanceTimeout: time.Minute, MemberIDSuffix: fmt.Sprintf("%04d", i),
		})
	}
	for g.State() != CompletingRebalance {
		now.Mono += conf.InitialDelay
		g.Tick(now)
	}
	syncAll(g, now, n)
	return g, now
}

// runRebalance makes all members rejoin and sync.
func runRebalance(g *Group, now ClockReading, n int, generation int32) {
	for i := range n {
		g.Decide(now, CallID(i+1), &JoinRequest{
			MemberID: fmt.Sprintf("client-%04d", i), ClientID: "client", ProtocolType: "consumer",
			Protocols:      []Protocol{{"range", subscription("t", fmt.Sprint(generation))}},
			SessionTimeout: 45 * time.Second, RebalanceTimeout: time.Minute,
		})
	}
	syncAll(g, now, n)
}

func syncAll(g *Group, now ClockReading, n int) {
	for i := range n {
		r := &SyncRequest{MemberID: fmt.Sprintf("client-%04d", i), Generation: g.classic.generation}
		if r.MemberID == g.classic.leader {
			for j := range n {
				r.Assignments = append(r.Assignments, Assignment{fmt.Sprintf("client-%04d", j), []byte("a")})
			}
		}
		d := g.Decide(now, CallID(i+1), r)
		for _, rec := range d.Records {
			g.Apply(rec)
		}
		g.OnWriteCommitted(now, d.Write)
	}
	if g.State() != Stable {
		panic(g.State().String())
	}
}
