package coordinator

import (
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/testkit"
)

// largeGroup simulates the members of one group.
type largeGroup struct {
	r          *fixture
	id         string
	members    []string
	generation int32
	leader     string
}

// call sends a request without a deadline of its own, and returns the result.
func (c *largeGroup) call(q group.Request) callResult {
	out := make(chan callResult, 1)
	c.r.Call(c.id, q, func(a group.Response, err error) { out <- callResult{a, err} })
	return <-out
}

// joinAll has every member join at the same time. Members that are new have no id yet.
func (c *largeGroup) joinAll(n int) error {
	results := make(chan callResult, n)
	for i := range n {
		q := join("")
		q.MemberIDSuffix, q.SessionTimeout, q.RebalanceTimeout = fmt.Sprintf("%s-%d", c.id, i), 10*time.Minute, 10*time.Minute
		if c.members != nil {
			q.MemberID = c.members[i]
		}
		c.r.Call(c.id, q, func(a group.Response, err error) { results <- callResult{a, err} })
	}
	var members []string
	for range n {
		a := <-results
		if a.err != nil {
			return fmt.Errorf("%s: join: %w", c.id, a.err)
		}
		j := a.Response.(*group.JoinResponse)
		members, c.generation, c.leader = append(members, j.MemberID), j.Generation, j.Leader
	}
	c.members = members
	return nil
}

// sync sends every member's SyncGroup request. The leader's request carries the assignments.
func (c *largeGroup) sync() error {
	results := make(chan callResult, len(c.members))
	for _, m := range c.members {
		q := &group.SyncRequest{MemberID: m, Generation: c.generation}
		if m == c.leader {
			for _, each := range c.members {
				q.Assignments = append(q.Assignments, group.Assignment{MemberID: each, Data: []byte(each)})
			}
		}
		c.r.Call(c.id, q, func(a group.Response, err error) {
			if err == nil && string(a.(*group.SyncResponse).Assignment) != m {
				err = fmt.Errorf("%s got the assignment of %q", m, a.(*group.SyncResponse).Assignment)
			}
			results <- callResult{a, err}
		})
	}
	for range c.members {
		if a := <-results; a.err != nil {
			return fmt.Errorf("%s: sync: %w", c.id, a.err)
		}
	}
	return nil
}

func (c *largeGroup) heartbeat() error {
	for _, m := range c.members {
		if a := c.call(&group.HeartbeatRequest{MemberID: m, Generation: c.generation}); a.err != nil {
			return fmt.Errorf("%s: heartbeat: %w", c.id, a.err)
		}
	}
	return nil
}

func (c *largeGroup) commit(offset int64) error {
	q := commit(offset)
	q.MemberID, q.Generation = c.members[0], c.generation
	a := c.call(q)
	return a.err
}

// manyGroups allows a run at full size: go test ./internal/group/coordinator -run ManyLarge -groups 200.
var manyGroups = flag.Int("groups", 30, "groups of TestManyLargeGroupsStayStable")

// TestManyLargeGroupsStayStable has many groups of 1,000 members join, send heartbeats and commit
// on one broker. No member is removed, no group rebalances without a cause, and a member that
// leaves rebalances only its own group.
func TestManyLargeGroupsStayStable(t *testing.T) {
	testkit.Slow(t)
	groups, members := *manyGroups, 1000
	if testing.Short() || raceEnabled {
		groups, members = 20, 200
	}
	r := newFixture(t, fixtureOptions{conf: func(c *config.Groups) {
		c.MaxSize, c.InitialDelay, c.LoadBufferBytes = 2000, 2*time.Second, 5<<20
	}})
	r.waitActive()
	all := make([]*largeGroup, groups)
	for i := range all {
		all[i] = &largeGroup{r: r, id: fmt.Sprint("crowd-", i)}
	}
	// Each group runs on one goroutine, and its members are pending calls.
	each := func(what string, do func(c *largeGroup) error) {
		t.Helper()
		began := time.Now()
		var wg sync.WaitGroup
		var failed atomic.Pointer[error]
		for _, c := range all {
			wg.Go(func() {
				if err := do(c); err != nil {
					failed.Store(&err)
				}
			})
		}
		wg.Wait()
		if err := failed.Load(); err != nil {
			t.Fatal(*err)
		}
		t.Logf("%s: %v", what, time.Since(began).Round(time.Millisecond))
	}
	each("join", func(c *largeGroup) error { return c.joinAll(members) })
	each("sync", (*largeGroup).sync)
	for round := range 3 {
		each("heartbeats", (*largeGroup).heartbeat)
		each("commits", func(c *largeGroup) error { return c.commit(int64(round)) })
	}
	for _, c := range all {
		if st, n := r.state(c.id); st != group.Stable || n != members {
			t.Fatalf("%s is %v with %d members", c.id, st, n)
		}
		if err := r.WithGroup(c.id, func(g *group.Group) {
			if h := g.RebalanceHistory(); len(h) != 1 || h[0].Members != members {
				t.Errorf("%s went through %+v", c.id, h)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	first := all[0]
	if a := first.call(&group.LeaveRequest{Members: []group.LeavingMember{{MemberID: first.members[len(first.members)-1]}}}); a.err != nil {
		t.Fatal(a.err)
	}
	first.members = first.members[:len(first.members)-1]
	if err := first.joinAll(len(first.members)); err != nil {
		t.Fatal(err)
	}
	if err := first.sync(); err != nil {
		t.Fatal(err)
	}
	if st, n := r.state(first.id); st != group.Stable || n != members-1 {
		t.Errorf("after one left: %v with %d members", st, n)
	}
	each("heartbeats after a round in one group", (*largeGroup).heartbeat)
}
