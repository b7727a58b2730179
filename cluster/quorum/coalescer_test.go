package quorum

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
)

// An idle leader sends little more than heartbeats.
func TestIdleLeaderSendsFewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		leader.create(t, 0, 5)
		tr.awaitSameImage()
		time.Sleep(time.Second)
		sent := func() int {
			tr.mu.Lock()
			defer tr.mu.Unlock()
			n := 0
			for w, writes := range tr.mu.sent {
				if w.from == leader.id && w.to != leader.id {
					n += writes
				}
			}
			return n
		}
		const seconds = 60
		before, term := sent(), leader.Term()
		time.Sleep(seconds * time.Second)
		// Each of two followers gets a heartbeat every 100 ms, and a delayed empty request every
		// 500 ms.
		if perSecond := (sent() - before) / seconds; perSecond < 2*(10+1) || perSecond > 2*(10+3) {
			t.Errorf("%d requests a second", perSecond)
		}
		if got := tr.leader(); got != leader || got.Term() != term {
			t.Errorf("node %d leads in term %d, before node %d in %d", got.id, got.Term(), leader.id, term)
		}
	})
}

// After an idle period, new entries are committed immediately, and followers learn of the commits
// soon.
func TestNewEntriesAreNotDelayedByCoalescing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		for n := range 50 {
			time.Sleep(time.Duration(137*n%300) * time.Millisecond)
			begin := time.Now()
			if err := leader.Propose(context.Background(), topic(n)); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(begin); took > 2*commitTimeout {
				t.Errorf("proposal %d took %s", n, took)
			}
			for _, m := range tr.followers() {
				testkit.Eventually(t, "a follower has it", func() bool {
					_, ok := m.Image().Topic(topic(n).Name)
					return ok
				})
			}
			if took := time.Since(begin); took > 4*commitTimeout+2*time.Millisecond {
				t.Errorf("followers had %d after %s", n, took)
			}
		}
		begin := time.Now()
		if err := leader.TransferLeadership(context.Background()); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(begin); took > maxCoalesceDelay/10 {
			t.Errorf("the transfer of leadership took %s", took)
		}
	})
}

func TestEntriesAndCommitsEachTakeOneNetworkTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const trip = 40 * time.Millisecond
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		tr.latency.Store(int64(trip))
		for n := range 60 {
			time.Sleep(time.Duration(137*n*(n%3)%700) * time.Millisecond)
			begin := time.Now()
			if err := leader.Propose(context.Background(), topic(n)); err != nil {
				t.Fatal(err)
			}
			if n < 7 { // connections are being made
				continue
			}
			if took := time.Since(begin); took != trip {
				t.Errorf("proposal %d took %s", n, took)
			}
			if n%2 == 0 {
				continue
			}
			time.Sleep(2 * trip) // an earlier commit may be on its way
			synctest.Wait()
			for _, m := range tr.followers() {
				if _, ok := m.Image().Topic(topic(n).Name); !ok {
					t.Errorf("node %d does not know of commit %d", m.id, n)
				}
			}
		}
	})
}

// Raft counts a skipped request as contact with the follower, and the leader's lease depends on
// that contact.
func TestEmptyAppendIsSkippedOnlyForResponsiveFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newCoalescer(nil)
		q.last, q.committed = func() uint64 { return 8 }, func() uint64 { return 7 }
		nothing, ok := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7}, &raft.AppendEntriesResponse{Success: true}
		q.recordResponse("b", nothing, ok, nil)
		q.recordResponse("b", &raft.AppendEntriesRequest{Term: 2}, ok, nil)
		if !q.delayEmpty("b", nothing) {
			t.Error("a new entry waits behind a request without entries")
		}
		time.Sleep(leaderLease / 2)
		if q.delayEmpty("b", nothing) {
			t.Error("a silent follower counts as heard from")
		}
	})
}

func TestSuspendedCoalescerDelaysNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newCoalescer(nil)
		q.last = func() uint64 { return 7 }
		nothing := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7}
		q.recordResponse("b", nothing, &raft.AppendEntriesResponse{Success: true}, nil)
		resume := q.suspend()
		during := timed(func() { q.delayEmpty("b", nothing) })
		resume()
		if after := timed(func() { q.delayEmpty("b", nothing) }); during != 0 || after != maxCoalesceDelay {
			t.Errorf("a request was held for %s while suspended, and for %s afterwards", during, after)
		}
	})
}

// A replaced leader has learnt of commits from its successor, whose entries may differ.
func TestReplacedLeaderAnnouncesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newCoalescer(nil)
		q.last, q.committed = func() uint64 { return 7 }, func() uint64 { return 7 }
		acked := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7}
		q.recordResponse(raft.ServerID(serverOf(2).ID), acked, &raft.AppendEntriesResponse{Success: true}, nil)
		dials := 0
		streams := newStreamLayer("a", &Network{Dial: func(context.Context, metadata.BrokerID) (net.Conn, error) {
			dials++
			return nil, net.ErrClosed
		}})
		tr := &transport{NetworkTransport: raft.NewNetworkTransport(streams, 1, time.Second, io.Discard), coalescer: q}
		defer func() { _ = tr.Close() }()
		tr.leads = func(raft.ServerID, uint64) bool { return false }
		tr.announce()
		synctest.Wait()
		if dials > 0 {
			t.Error("it has told a follower of a commit")
		}
	})
}

// A restarted follower has lost the commit index that it received, and must not have to wait for
// it.
func TestRestartedFollowerReceivesCommitIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newCoalescer(nil)
		q.last, q.committed = func() uint64 { return 7 }, func() uint64 { return 7 }
		nothing := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, LeaderCommitIndex: 7}
		beat := &raft.AppendEntriesRequest{Term: 2}
		if took := timed(func() { q.delayEmpty("b", nothing) }); took != 0 {
			t.Errorf("what was not told yet was held for %s", took)
		}
		q.recordResponse("b", nothing, &raft.AppendEntriesResponse{Success: true}, nil)
		if took := timed(func() { q.delayEmpty("b", nothing) }); took != maxCoalesceDelay {
			t.Errorf("no news was held for %s", took)
		}
		go func() {
			time.Sleep(maxCoalesceDelay / 10)
			q.recordResponse("b", beat, &raft.AppendEntriesResponse{}, errors.New("the connection broke"))
		}()
		if took := timed(func() { q.delayEmpty("b", nothing) }); took != maxCoalesceDelay/10 {
			t.Errorf("held for %s, broken after %s", took, maxCoalesceDelay/10)
		}
		if took := timed(func() { q.delayEmpty("b", nothing) }); took != 0 {
			t.Errorf("held for %s from one who may not know it", took)
		}
	})
}

// The heartbeats to all followers are sent together, and the alignment does not exceed the
// heartbeat interval.
func TestHeartbeatsToAllFollowersAreAligned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newCoalescer(nil)
		beat := &raft.AppendEntriesRequest{Term: 2}
		send := func(to raft.ServerID, after time.Duration) time.Time {
			time.Sleep(after)
			q.delayEmpty(to, beat)
			return time.Now()
		}
		time.Sleep(3 * time.Millisecond)
		if took := timed(func() { send("b", 0) }); took != 0 {
			t.Errorf("the first one was held for %s", took)
		}
		q.recordResponse("b", beat, &raft.AppendEntriesResponse{}, nil)
		q.recordResponse("c", beat, &raft.AppendEntriesResponse{}, nil)
		at := time.Now()
		for _, after := range []time.Duration{50, 70, 97} { // in ms, within Raft's random range
			together := make(chan time.Time)
			go func() { together <- send("c", 60*time.Millisecond) }()
			b, c := send("b", after*time.Millisecond), <-together
			if !b.Equal(c) || b.Sub(at) > heartbeatInterval {
				t.Errorf("after %s and %s", b.Sub(at), c.Sub(at))
			}
			at = b
			q.recordResponse("b", beat, &raft.AppendEntriesResponse{}, nil)
			q.recordResponse("c", beat, &raft.AppendEntriesResponse{}, nil)
		}
		time.Sleep(time.Millisecond)
		q.recordResponse("b", beat, &raft.AppendEntriesResponse{}, nil)
		if took := timed(func() { send("b", heartbeatInterval) }); took != heartbeatInterval {
			t.Errorf("a late one was held until %s", took)
		}
	})
}

func timed(f func()) time.Duration {
	begin := time.Now()
	f()
	return time.Since(begin)
}
