package process

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The coordinator is killed repeatedly while groups commit. Every acknowledged commit must survive,
// and offsets must never decrease.
func TestKilledCoordinatorLosesNoCommit(t *testing.T) {
	const groups, kills = 8, 4
	b := proc.New(t, proc.Options{Settings: []string{"offsets.topic.num.partitions=3"}})
	b.Start()
	e2ekit.Create(t, e2ekit.Client(t, b.Addr), "t", 1)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var responded, tried [groups]atomic.Int64
	var wg sync.WaitGroup
	for g := range groups {
		adm := kadm.NewClient(e2ekit.Client(t, b.Addr))
		wg.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				tried[g].Store(n)
				if e2ekit.TryCommitOffset(ctx, adm, fmt.Sprint("g", g), n) == nil {
					responded[g].Store(n)
				}
			}
		})
	}
	progress := func(what string, least *[groups]int64) {
		testkit.Eventually(t, what, func() bool {
			for g := range groups {
				if responded[g].Load() < least[g]+20 {
					return false
				}
			}
			return true
		})
	}
	var least [groups]int64
	for range kills {
		progress("commits are answered", &least)
		b.Kill()
		b.Start()
		for g := range groups {
			least[g] = responded[g].Load()
			if got := e2ekit.CommittedOffset(t, b.Addr, fmt.Sprint("g", g)); got < least[g] || got > tried[g].Load() {
				t.Errorf("group %d: offset %d after a kill, %d was answered, %d tried", g, got, least[g], tried[g].Load())
			}
		}
	}
	stop()
	wg.Wait()
}

// A member keeps its place, its generation and its assignment when the coordinator is killed.
func TestMemberSurvivesAKilledCoordinator(t *testing.T) {
	t.Parallel()
	b := proc.New(t, proc.Options{Settings: []string{"offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"}})
	b.Start()
	w := dial(t, b.Addr)
	join := kmsg.NewPtrJoinGroupRequest()
	join.SetVersion(3)
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = "g", "consumer", 60_000, 60_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte("m")}}
	var joined *kmsg.JoinGroupResponse
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.CoordinatorKey = "g"
	w.roundTrip(find)
	testkit.Eventually(t, "the group is joined", func() bool {
		joined = w.roundTrip(join).(*kmsg.JoinGroupResponse)
		return joined.ErrorCode == 0
	})
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation = "g", joined.MemberID, joined.Generation
	sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: joined.MemberID, MemberAssignment: []byte("mine")}}
	if r := w.roundTrip(sync).(*kmsg.SyncGroupResponse); r.ErrorCode != 0 {
		t.Fatalf("sync: %d", r.ErrorCode)
	}
	b.Kill()
	b.Start()
	w = dial(t, b.Addr)
	sync.GroupAssignment = nil
	testkit.Eventually(t, "the coordinator is loaded", func() bool {
		r := w.roundTrip(sync).(*kmsg.SyncGroupResponse)
		if r.ErrorCode != 14 && (r.ErrorCode != 0 || string(r.MemberAssignment) != "mine") {
			t.Fatalf("the member is answered %d with %q", r.ErrorCode, r.MemberAssignment)
		}
		return r.ErrorCode == 0
	})
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Group, beat.MemberID, beat.Generation = "g", joined.MemberID, joined.Generation
	if r := w.roundTrip(beat).(*kmsg.HeartbeatResponse); r.ErrorCode != 0 {
		t.Errorf("heartbeat: %d", r.ErrorCode)
	}
}

// The offsets topic that the first broker created with one replica gets three when more brokers
// join, and so survives the loss of the first.
func TestOffsetsTopicGetsReplicasAsBrokersJoin(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1, "offsets.topic.num.partitions=3")
	first := c.Broker(1)
	first.SetFlags("--bootstrap")
	first.Start()
	e2ekit.Create(t, e2ekit.Client(t, first.Addr), "t", 1)
	commit := func(addr string, at int64) {
		t.Helper()
		adm := kadm.NewClient(e2ekit.Client(t, addr))
		testkit.Eventually(t, fmt.Sprint("the commit of ", at), func() bool { return e2ekit.TryCommitOffset(t.Context(), adm, "g", at) == nil })
	}
	commit(first.Addr, 7)
	replicas := func(addr string) (least, inSync int) {
		topics, err := kadm.NewClient(e2ekit.Client(t, addr)).ListTopicsWithInternal(e2ekit.Within(t), "__consumer_offsets")
		if err != nil || len(topics["__consumer_offsets"].Partitions) != 3 {
			return 0, 0
		}
		least, inSync = 99, 99
		for _, p := range topics["__consumer_offsets"].Partitions {
			least, inSync = min(least, len(p.Replicas)), min(inSync, len(p.ISR))
		}
		return least, inSync
	}
	if n, _ := replicas(first.Addr); n != 1 {
		t.Fatalf("the only broker has made %d replicas", n)
	}
	c.AddBroker(2)
	c.AddBroker(3)
	c.Start()
	testkit.Eventually(t, "three replicas in sync", func() bool {
		n, inSync := replicas(first.Addr)
		return n == 3 && inSync == 3
	})
	commit(first.Addr, 8)
	testkit.Eventually(t, "three voters", func() bool { return voters(t, c) == 3 }) // the others can do without the first one
	first.Kill()
	commit(c.Broker(2).Addr, 9) // waits until another coordinator is there
	if got := e2ekit.CommittedOffset(t, c.Broker(2).Addr, "g"); got != 9 {
		t.Errorf("without the first broker the group is at %d, it committed 9", got)
	}
}
