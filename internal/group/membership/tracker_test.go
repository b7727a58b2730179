package membership

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/util/uuid"
)

// revoking returns a group in which b waits for a to revoke partitions 1 and 3.
func revoking(t *testing.T) *fixture {
	r := newFixture(t, false)
	r.heartbeat(at("a", JoinEpoch), nil, "2 [0 1 2 3]")
	r.heartbeat(at("b", JoinEpoch), nil, "3 []")
	r.heartbeat(at("a", 2), owns(0, 1, 2, 3), "2 [0 2]")
	return r
}

func TestPartitionMovesOnlyAfterItIsRevoked(t *testing.T) {
	r := revoking(t)
	r.heartbeat(at("a", 2), nil, "2") // it does not list its partitions
	r.heartbeat(at("a", 2), owns(0, 2, 3), "2")
	r.heartbeat(at("b", 3), owns(), "3")
	r.wantGroup(group.Reconciling, 2)
	r.heartbeat(at("a", 2), owns(0, 2), "3")
	r.heartbeat(at("b", 3), owns(), "3 [1 3]")
	r.wantGroup(group.Stable, 2)
	history := r.g.RebalanceHistory()
	if last := history[len(history)-1]; last.Cause != group.CauseMemberJoined || last.Member != "b" || last.Generation != 3 {
		t.Errorf("the last rebalance is %+v", last)
	}
}

func TestRevocationSurvivesAFailover(t *testing.T) {
	r := revoking(t)
	r.failOver()
	r.heartbeat(at("b", 3), owns(), "3 []") // a new coordinator sends each assignment once
	r.heartbeat(at("a", 2), owns(0, 2), "3 [0 2]")
	r.heartbeat(at("b", 3), owns(), "3 [1 3]")
}

func TestSharedMembersGetTheirTargetImmediately(t *testing.T) {
	r := newFixture(t, true)
	r.heartbeat(at("a", JoinEpoch), nil, "2 [0 1 2 3]")
	r.heartbeat(at("b", JoinEpoch), nil, "3 [1 3]")
	r.heartbeat(at("a", 2), nil, "3 [0 2]")
}

func TestPreviousEpochIsAcceptedOnlyAfterALostResponse(t *testing.T) {
	r := revoking(t)
	r.heartbeat(at("a", 2), owns(0, 2), "3")
	r.heartbeat(at("a", 2), owns(0, 2), "3 [0 2]")
	r.wantRejected(at("a", 2), owns(0, 1, 2), group.ErrFencedEpoch) // 1 may belong to b by now
	r.wantRejected(at("a", 2), nil, group.ErrFencedEpoch)
	r.wantRejected(at("a", 1), owns(0, 2), group.ErrFencedEpoch)
	r.wantRejected(at("a", 4), owns(0, 2), group.ErrFencedEpoch)
	r.wantRejected(at("stranger", 3), nil, group.ErrUnknownMember)
}

func TestMemberThatDoesNotRevokeIsRemoved(t *testing.T) {
	r := revoking(t)
	r.advance(rebalanceTimeout - time.Millisecond)
	r.heartbeat(at("a", 2), owns(0, 1, 2, 3), "2") // this does not extend its rebalance timeout
	r.advance(time.Millisecond)
	r.wantRejected(at("a", 2), nil, group.ErrUnknownMember)
	r.heartbeat(at("b", 3), owns(), "4 [0 1 2 3]")
}

func TestMemberIsRemovedAfterSessionTimeout(t *testing.T) {
	r := newFixture(t, false)
	r.heartbeat(at("a", JoinEpoch), nil, "2 [0 1 2 3]")
	r.advance(sessionTimeout - time.Millisecond)
	r.heartbeat(at("a", 2), nil, "2")
	r.advance(sessionTimeout - time.Millisecond)
	r.wantGroup(group.Stable, 1)
	r.advance(time.Millisecond)
	r.wantGroup(group.Empty, 0)
	emptied := r.now.Wall
	r.advance(time.Second)
	r.failOver()
	if r.EmptySince() != emptied {
		t.Errorf("empty since %d, want %d", r.EmptySince(), emptied)
	}
}

func TestStaticMemberKeepsItsAssignment(t *testing.T) {
	r := newFixture(t, false)
	r.heartbeat(HeartbeatSender{"old", "host", JoinEpoch}, nil, "2 [0 1 2 3]")
	r.wantRejected(HeartbeatSender{"new", "host", JoinEpoch}, nil, group.ErrUnreleasedInstance)
	r.heartbeat(HeartbeatSender{"old", "host", StaticLeaveEpoch}, nil, "left")
	r.heartbeat(HeartbeatSender{"new", "host", JoinEpoch}, nil, "2 [0 1 2 3]")
	r.wantRejected(HeartbeatSender{"old", "host", 2}, nil, group.ErrFencedInstance)
	r.failOver()
	r.wantGroup(group.Stable, 1)
}

func TestFullGroupRejectsOnlyNewMembers(t *testing.T) {
	r := revoking(t)
	r.heartbeat(at("c", JoinEpoch), nil, "4 []")
	r.wantRejected(at("d", JoinEpoch), nil, group.ErrMaxSizeReached)
	r.heartbeat(at("c", JoinEpoch), nil, "4 []")
}

func TestAssignmentsRespectTheAssignmentInterval(t *testing.T) {
	r := newFixture(t, true)
	r.interval = time.Second
	r.heartbeat(at("a", JoinEpoch), nil, "2 [0 1 2 3]")
	r.heartbeat(at("b", JoinEpoch), nil, "2 []")
	r.advance(time.Second)
	r.heartbeat(at("b", 2), nil, "3 [1 3]")
}

func TestMemberThatLeavesDuringItsAssignmentGetsNothing(t *testing.T) {
	r := newFixture(t, false)
	r.heartbeat(at("a", JoinEpoch), nil, "2 [0 1 2 3]")
	d := r.decide(at("b", JoinEpoch), nil)
	job := d.Job
	d.Job = nil
	r.run(d)
	r.heartbeat(at("b", LeaveEpoch), nil, "left")
	r.is(r.run(group.Decision{Job: job})[0].Err, group.ErrUnknownMember)
	r.heartbeat(at("a", 2), owns(0, 1, 2, 3), "4")
	r.wantGroup(group.Stable, 1)
}

func TestCommitAtOlderEpochIsAcceptedOnlyForPartitionsStillOwned(t *testing.T) {
	r := revoking(t)
	r.heartbeat(at("a", 2), owns(0, 2), "3")
	r.heartbeat(at("b", 3), owns(), "3 [1 3]")
	commit := func(id string, epoch, partition int32) error {
		c := &group.CommitRequest{MemberID: id, Generation: epoch, SupportsMemberEpoch: true}
		c.Offsets = append(c.Offsets, group.OffsetToCommit{Partition: partition})
		return r.CheckCommit(c, func(*group.OffsetToCommit) uuid.UUID { return topic })
	}
	for range 2 {
		r.is(commit("a", 2, 0), nil)
		r.is(commit("a", 2, 1), group.ErrStaleEpoch)
		r.is(commit("a", 4, 0), group.ErrStaleEpoch)
		r.is(commit("b", 2, 1), group.ErrStaleEpoch)
		r.is(commit("b", 3, 1), nil)
		r.is(r.CheckOffsetFetch("a", 2), group.ErrStaleEpoch)
		r.failOver()
	}
}

func TestMemberWithAnUnreadableRecordMustJoinAgain(t *testing.T) {
	r := revoking(t)
	key := group.RecordKey{Type: typeCurrent, Name: "a"}
	r.log = append(r.log, &group.MembershipRecord{Group: "g", RecordKey: key, Value: codec.NewValueWriter()})
	r.failOver()
	r.wantRejected(at("a", 2), nil, group.ErrUnknownMember)
	r.heartbeat(at("b", 3), owns(), "4 [0 1 2 3]")
}

func TestHeartbeatsAreFrequentAfterAChange(t *testing.T) {
	r := newFixture(t, false)
	r.heartbeat(at("a", JoinEpoch), nil, "2 [0 1 2 3]")
	for _, want := range []time.Duration{100 * time.Millisecond, 5 * time.Second} {
		if got := r.HeartbeatInterval(r.now, 5*time.Second); got != want {
			t.Errorf("after %v the interval is %v, want %v", r.now.Mono, got, want)
		}
		r.advance(5 * time.Second)
	}
}

func TestSetOperationsMatchAMapModel(t *testing.T) {
	type model = map[PartitionKey[uuid.UUID]]int32
	draw := func(t *rapid.T) (Partitions, model) {
		s, m := Partitions{}, model{}
		for range rapid.IntRange(0, 4).Draw(t, "adds") {
			id := uuid.UUID{rapid.ByteRange(1, 2).Draw(t, "topic")}
			ps := rapid.SliceOfN(rapid.Int32Range(0, 6), 0, 5).Draw(t, "partitions")
			s.Add(id, ps...)
			for _, p := range ps {
				m[PartitionKey[uuid.UUID]{id, p}] = p + 10
			}
		}
		return s, m
	}
	rapid.Check(t, func(t *rapid.T) {
		a, inA := draw(t)
		b, inB := draw(t)
		union, minus, size := a.Union(b), a.Minus(b), 0
		for i := range 14 {
			u := PartitionKey[uuid.UUID]{uuid.UUID{byte(1 + i/7)}, int32(i % 7)}
			x, y := inA[u] != 0, inB[u] != 0
			if union.Has(u.Key, u.Partition) != (x || y) || minus.Has(u.Key, u.Partition) != (x && !y) {
				t.Fatalf("%v and %v give %v and %v", a, b, union, minus)
			}
		}
		for _, ps := range a {
			size += len(ps)
			if len(ps) == 0 || !slices.IsSorted(ps) {
				t.Fatalf("a list of %v is empty or not sorted", a)
			}
		}
		var written, since AssignmentEpochs[uuid.UUID]
		for u, epoch := range inA {
			written.Set(u, epoch)
		}
		read := ReadPartitions(codec.NewValueReader(AppendPartitions(codec.NewValueWriter(), a, &written)), &since)
		if size != len(inA) || !read.Equal(a) || !maps.Equal(maps.Collect(since.All()), inA) {
			t.Fatalf("%v of %v is read as %v of %v", a, inA, read, since)
		}
	})
}
