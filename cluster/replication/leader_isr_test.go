package replication

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

func TestFollowerJoinsISROnlyAfterSyncingToLeadersSyncedEnd(t *testing.T) {
	self, follower := Member{Broker: 1, Incarnation: [16]byte{1}}, Member{Broker: 2, Incarnation: [16]byte{2}}
	now := time.Unix(1, 0)
	for name, c := range map[string]struct {
		synced int64
		joins  bool
	}{"behind": {19, false}, "at the first target": {20, true}} {
		l, _ := NewLeader(LeaderOptions{Self: self, End: 30, Committable: 30, HighWatermark: 30, View: PartitionView{
			Leader: 1, Replicas: []metadata.BrokerID{1, 2}, ISR: []metadata.BrokerID{1}, MinInsync: 1,
			Peers: []Peer{{Member: self, MayJoinISR: true}, {Member: follower, MayJoinISR: true}},
		}})
		l.confirmWindow = time.Second
		x := FollowerFetchState{Member: follower, End: 30, Committable: 30, LeaderSynced: 20, Session: FollowerContact{Received: now}}
		if l.RecordFetch(x, now).Propose != nil {
			t.Fatalf("%s: joins with nothing synced", name)
		}
		x.Synced, x.LeaderSynced = c.synced, 30
		if joins := l.RecordFetch(x, now).Propose != nil; joins != c.joins {
			t.Errorf("%s: joins is %v, want %v", name, joins, c.joins)
		}
	}
}

func TestImpairedBrokerJoinsISROnlyIfNeeded(t *testing.T) {
	self, follower := Member{Broker: 1, Incarnation: [16]byte{1}}, Member{Broker: 2, Incarnation: [16]byte{2}}
	now := time.Unix(1, 0)
	for minInsync, needed := range map[int]bool{1: false, 2: true} {
		decision := impairment.State{Brokers: []impairment.Broker{{ID: 2, Cause: impairment.CauseMetadataUnwritable}}}
		impaired := func() *impairment.State { return &decision }
		l, _ := NewLeader(LeaderOptions{Self: self, Now: now, Impaired: impaired, View: PartitionView{
			Leader: 1, Replicas: []metadata.BrokerID{1, 2}, ISR: []metadata.BrokerID{1}, MinInsync: minInsync,
			Peers: []Peer{{Member: self, MayJoinISR: true}, {Member: follower, MayJoinISR: true}},
		}})
		x := FollowerFetchState{Member: follower, Session: FollowerContact{Received: now}}
		if joins := l.RecordFetch(x, now).Propose != nil; joins != needed {
			t.Errorf("min.insync.replicas=%d: joins is %v, want %v", minInsync, joins, needed)
		}
		decision = impairment.State{}
		if !needed && l.Tick(now).Propose == nil {
			t.Error("it does not join once it may")
		}
	}
}
