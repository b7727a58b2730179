package consumer

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
)

// The garbage collector lets the heap grow to twice the live size, so this limit keeps a group
// below 8 KiB.
func TestSmallGroupHeapUsageIsBounded(t *testing.T) {
	const groups, limit = 500, 4 << 10
	r := newFixture(t, config.GroupConfig{Consumer: config.ConsumerGroup{
		Assignors: []string{"uniform"}, Membership: config.Membership{MaxSize: 10, SessionTimeout: time.Minute},
	}})
	id := r.grow("orders", 10)
	ask := func(q group.Request) (resp group.Response) {
		r.send(q, func(a group.Response, err error) {
			resp = a
			if err != nil {
				t.Fatal(err)
			}
		})
		r.drain()
		return resp
	}
	for name, join := range map[string]func(member string) (string, int32){
		"classic": func(member string) (string, int32) {
			a := ask(&group.JoinRequest{
				MemberIDSuffix: member, ProtocolType: "consumer", Protocols: r.subscription([]string{"orders"}, nil, -1),
				SessionTimeout: time.Minute,
			}).(*group.JoinResponse)
			all := r.assignment(membership.Partitions{id: {0, 1, 2, 3, 4, 5, 6, 7, 8, 9}})
			ask(&group.SyncRequest{
				MemberID: a.MemberID, Generation: a.Generation,
				Assignments: []group.Assignment{{MemberID: a.MemberID, Data: all}},
			})
			return a.MemberID, a.Generation
		},
		"consumer": func(member string) (string, int32) {
			h := &HeartbeatRequest{MemberID: member, Topics: []string{"orders"}, Owned: membership.Partitions{}}
			return member, ask(r.request(h)).(*HeartbeatResponse).Epoch
		},
	} {
		all, before := make([]*group.Group, groups), liveHeap()
		for i := range all {
			r.log = nil
			r.g = r.load()
			commit := &group.CommitRequest{SupportsMemberEpoch: true, Retention: -1}
			commit.MemberID, commit.Generation = join(strings.Repeat("m", 36))
			for p := range int32(10) {
				commit.Offsets = append(commit.Offsets, group.OffsetToCommit{Topic: "orders", TopicID: id, Partition: p})
			}
			ask(commit)
			if r.g.State() != group.Stable || len(r.g.Offsets()) != 10 {
				t.Fatalf("%s: the group is %v with %d offsets", name, r.g.State(), len(r.g.Offsets()))
			}
			all[i] = r.g
		}
		each := (liveHeap() - before) / groups
		t.Logf("%s: %d bytes", name, each)
		if each > limit {
			t.Errorf("%s: a group takes more than %d bytes", name, limit)
		}
		runtime.KeepAlive(all)
	}
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}
