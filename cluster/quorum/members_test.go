package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
)

// has returns a server's suffrage as this node knows it, or false if the server is not a member.
func (m *member) has(id string) (Suffrage, bool) {
	servers, _ := m.Servers()
	for _, s := range servers {
		if s.ID == id {
			return s.Suffrage, true
		}
	}
	return 0, false
}

// voters returns the number of voters that this node knows of.
func (m *member) voters() int {
	n := 0
	servers, _ := m.Servers()
	for _, s := range servers {
		if s.Suffrage == Voter {
			n++
		}
	}
	return n
}

// change makes a membership change, based on the current configuration index.
func (m *member) change(t testing.TB, do func(ctx context.Context, server string, index uint64) error, server string) {
	t.Helper()
	_, index := m.Servers()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := do(ctx, server, index); err != nil {
		t.Fatalf("change of %s: %v", server, err)
	}
}

// A node joins as a nonvoter, becomes a voter and is removed, while clients keep proposing.
func TestAQuorumGrowsAndShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestQuorum(t, quorumConfig{nodes: 1, pipes: true})
		first := tr.start(1, Options{Bootstrap: tr.servers}, nil)
		tr.leader().create(t, 0, 5)
		for n := 2; n <= 3; n++ {
			m := tr.start(metadata.BrokerID(n), Options{}, nil)
			if servers, _ := m.Servers(); len(servers) != 0 || m.RecoveryGeneration() != 0 {
				t.Errorf("a new node knows of %v, generation %d", servers, m.RecoveryGeneration())
			}
			first.change(t, first.AddNonvoter, serverOf(n).ID)
			tr.awaitSameImage()
			testkit.Eventually(t, "the node knows that it is a nonvoter", func() bool {
				s, ok := m.has(serverOf(n).ID)
				return ok && s == Nonvoter && m.RecoveryGeneration() == 1
			})
			if err := m.Propose(context.Background(), topic(100+n)); err != nil {
				t.Errorf("a nonvoter proposes: %v", err)
			}
		}
		for n := 2; n <= 3; n++ {
			first.change(t, first.AddVoter, serverOf(n).ID)
		}
		for _, m := range tr.all() {
			testkit.Eventually(t, "all know of three voters", func() bool { return m.voters() == 3 })
		}
		tr.isolate(1, true) // two of the three continue
		tr.followersOf(1)[0].create(t, 200, 201)
		tr.isolate(1, false)
		tr.awaitSameImage()
		leader := tr.leader()
		gone := tr.followers()[0]
		leader.change(t, leader.DemoteVoter, gone.ServerID())
		testkit.Eventually(t, "the node knows that it is demoted", func() bool {
			s, ok := gone.has(gone.ServerID())
			return ok && s == Nonvoter
		})
		leader.change(t, leader.RemoveServer, gone.ServerID())
		time.Sleep(10 * time.Second)
		if err := gone.stop(); !errors.As(err, new(*RemovedError)) {
			t.Errorf("a removed node ends with %v", err)
		}
		tr.kill(gone)
		tr.leader().create(t, 300, 301)
		tr.awaitSameImage()
	})
}

// followersOf waits until a node other than id is the leader, and returns that node first.
func (tr *testQuorum) followersOf(id metadata.BrokerID) []*member {
	var out []*member
	testkit.Eventually(tr.t, "another node leads", func() bool {
		for _, m := range tr.all() {
			if m.id != id && m.IsLeader() {
				out = []*member{m}
			}
		}
		return len(out) > 0
	})
	return out
}

// The remaining nodes continue without it.
func TestLeaderCanBeRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		leader.change(t, leader.RemoveServer, leader.ServerID())
		time.Sleep(5 * time.Second)
		if err := leader.stop(); !errors.As(err, new(*RemovedError)) {
			t.Errorf("it ends with %v", err)
		}
		tr.kill(leader)
		tr.leader().create(t, 0, 1)
		tr.awaitSameImage()
	})
}

// Only the leader changes the membership, one change at a time, and a change must leave at least
// one voter.
func TestMembershipChangePreconditions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		if err := leader.Barrier(context.Background()); err != nil {
			t.Fatal(err)
		}
		_, index := leader.Servers()
		add := func(n int) error { return leader.AddNonvoter(context.Background(), serverOf(n).ID, index) }
		if err := add(4); err != nil {
			t.Fatal(err)
		}
		if err := add(5); !errors.As(err, new(*MembershipError)) {
			t.Errorf("decided on what was: %v", err)
		}
		if err := leader.AddVoter(context.Background(), "nobody", 0); !errors.As(err, new(*MembershipError)) {
			t.Errorf("no server id: %v", err)
		}
		_, index = leader.Servers()
		if err := tr.followers()[0].RemoveServer(context.Background(), serverOf(4).ID, index); !errors.As(err, new(*NotLeaderError)) {
			t.Errorf("by a follower: %v", err)
		}
		alone := newTestQuorum(t, quorumConfig{nodes: 1, pipes: true}).start(1, Options{Bootstrap: []Server{serverOf(1)}}, nil)
		if err := alone.Barrier(context.Background()); err != nil {
			t.Fatal(err)
		}
		_, index = alone.Servers()
		if err := alone.RemoveServer(context.Background(), serverOf(1).ID, index); !errors.As(err, new(*MembershipError)) {
			t.Errorf("the last voter: %v", err)
		}
	})
}

// Addresses are looked up whenever a node is dialled.
func TestANodeIsFoundAtItsNewAddress(t *testing.T) {
	tr := begin(t, quorumConfig{nodes: 3, disk: true})
	tr.leader().create(t, 0, 3)
	tr.awaitSameImage()
	moved := tr.followers()[0]
	tr.kill(moved) // its port stays reserved, so it gets another one
	tr.leader().create(t, 3, 6)
	again := tr.start(moved.id, Options{}, nil)
	tr.awaitSameImage()
	if again.ServerID() != moved.ServerID() {
		t.Errorf("server %s was %s", again.ServerID(), moved.ServerID())
	}
}

// A wiped node must not respond as its former server, which may have voted. The old server is
// removed, and then the new one is added.
func TestWipedNodeGetsNewServerID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		leader.create(t, 0, 3)
		lost := tr.followers()[0]
		tr.kill(lost)
		wiped := tr.start(lost.id, Options{DirID: uuid.UUID{8, 8}}, nil)
		time.Sleep(3 * time.Second)
		if wiped.ServerID() == lost.ServerID() || wiped.Image().Index() != 0 {
			t.Errorf("server %s, image of %d", wiped.ServerID(), wiped.Image().Index())
		}
		leader = tr.leader()
		leader.change(t, leader.RemoveServer, lost.ServerID())
		leader.change(t, leader.AddNonvoter, wiped.ServerID())
		leader.change(t, leader.AddVoter, wiped.ServerID())
		tr.awaitSameImage()
	})
}

// A stream that names another server, or none, is closed before Raft reads from it.
func TestStreamForAnotherServerIsClosed(t *testing.T) {
	for name, input := range map[string]string{
		"another":  "\x03xyz",
		"too long": "\xff" + fmt.Sprint(make([]byte, 255)),
		"cut":      "\x03x",
		"none":     "",
	} {
		s := newStreamLayer("me", &Network{})
		here, there := net.Pipe()
		go func() {
			_, _ = io.WriteString(here, input) // the other end may close at any time
			_ = here.Close()
		}()
		go s.queueAccepted(there)
		c, err := s.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if n, err := c.Read(make([]byte, 1)); err == nil {
			t.Errorf("%s: read %d bytes", name, n)
		}
		_ = c.Close()
		_ = s.Close()
		if _, err := s.Dial("me", time.Second); err == nil {
			t.Errorf("%s: dialled on a closed layer", name)
		}
	}
}

// The leader and the promoted node commit a promotion, and the leader fails permanently before the
// third node has received it. The two remaining nodes form a majority, and must elect a leader.
func TestNewVoterIsElectedBeforePromotionReachesAll(t *testing.T) {
	for _, evidence := range []bool{true, false} {
		for _, known := range []bool{true, false} { // whether the third knows the promoted one as a nonvoter
			t.Run(fmt.Sprintf("evidence=%v,known=%v", evidence, known), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testUnknownPromotion(t, evidence, known) })
			})
		}
	}
}

func testUnknownPromotion(t *testing.T, evidence, known bool) {
	tr := newTestQuorum(t, quorumConfig{nodes: 2, pipes: true})
	for id := metadata.BrokerID(2); id >= 1; id-- {
		tr.start(id, Options{Bootstrap: tr.servers}, nil)
	}
	leader, promoted := tr.leader(), tr.start(3, Options{}, nil)
	third := tr.followers()[0]
	if third == promoted {
		third = tr.followers()[1]
	}
	leader.create(t, 0, 5)
	if known {
		leader.change(t, leader.AddNonvoter, promoted.ServerID())
		tr.awaitSameImage()
	}
	testkit.Eventually(t, "the third knows of both voters", func() bool { return third.voters() == 2 })
	tr.blockStreams(leader.id, third.id, true) // from now on, the third node receives nothing
	leader.change(t, leader.AddVoter, promoted.ServerID())
	if n := third.voters(); n != 2 {
		t.Fatalf("the third knows of %d voters", n)
	}
	tr.isolate(leader.id, true)
	for _, m := range []*member{third, promoted} {
		if evidence {
			m.ReportDead(leader.id)
		}
	}
	tr.kill(leader)
	next := tr.followersOf(leader.id)[0]
	if next != promoted {
		t.Errorf("node %d leads, without the last committed change", next.id)
	}
	next.create(t, 5, 10)
	tr.awaitSameImage()
	if n := third.voters(); n != 3 {
		t.Errorf("the third knows of %d voters", n)
	}
}

// A candidate that is not a voter here is considered only if its log is newer. Otherwise it is
// rejected before its term is read, so that a removed server cannot raise the term.
func TestUnknownCandidateNeedsNewerLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 2, pipes: true})
		leader := tr.leader()
		leader.create(t, 0, 5)
		tr.awaitSameImage()
		last, _ := leader.log.LastIndex()
		term := leader.Term()
		voter, unknownServer := serverOf(2).ID, serverOf(7).ID
		for _, c := range []struct {
			candidate   string
			term, index uint64
			heard       bool
		}{
			{unknownServer, term, last, false},
			{unknownServer, term - 1, last + 100, false},
			{unknownServer, term, last + 1, true},
			{unknownServer, term + 1, 1, true},
			{voter, term, last, false},
			{voter, term + 1, last + 100, false},
		} {
			head := raft.RPCHeader{ID: []byte(c.candidate)}
			vote := &raft.RequestVoteRequest{RPCHeader: head, LastLogTerm: c.term, LastLogIndex: c.index}
			before := &raft.RequestPreVoteRequest{RPCHeader: head, LastLogTerm: c.term, LastLogIndex: c.index}
			leader.allowNewVoterRequest(vote)
			leader.allowNewVoterRequest(before)
			asked, known := string(vote.ID) == c.candidate, string(before.ID) == c.candidate
			if asked == c.heard || known == c.heard {
				t.Errorf("%s with a log to %d of term %d: heard %v and %v, want %v", c.candidate, c.index, c.term, !asked, !known, c.heard)
			}
		}
	})
}
