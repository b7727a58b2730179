package replication

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestSyncedEndIsMinimumAcrossISR(t *testing.T) {
	var members []Member
	view := PartitionView{Leader: 1, Replicas: []metadata.BrokerID{1, 2, 3, 4}, ISR: []metadata.BrokerID{1, 2, 3}, MinInsync: 1}
	for _, id := range view.Replicas {
		members = append(members, Member{Broker: id, Incarnation: [16]byte{byte(id)}})
		view.Peers = append(view.Peers, Peer{Member: members[id-1], MayJoinISR: true})
	}
	l, _ := NewLeader(LeaderOptions{Self: members[0], End: 30, Committable: 30, HighWatermark: 30, View: view})
	want := func(when string, own, end int64) {
		t.Helper()
		if got := l.SyncedEnd(own); got != end {
			t.Errorf("%s: %d, want %d", when, got, end)
		}
	}
	l.RecordFetch(FollowerFetchState{Member: members[1], End: 30, Committable: 30, Synced: 20}, time.Time{})
	want("a member has not fetched", 30, -1)
	l.RecordFetch(FollowerFetchState{Member: members[2], End: 30, Committable: 30, Synced: 25}, time.Time{})
	want("a follower is slowest", 30, 20)
	want("the leader is slowest", 10, 10)
	view.ISR, view.ELR, view.MinInsync, view.PartitionEpoch = view.ISR[:2], view.ISR[2:], 3, 1
	l.Update(view, time.Time{})
	want("an eligible replica is away", 30, -1)
}
