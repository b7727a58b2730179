package replication

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
)

// The leader has epoch 2 from offset 10 to 20, and epoch 5 from 20 to 30.
func TestValidateFetchComparesEpochsBeforeOffsets(t *testing.T) {
	self, other := Member{Broker: 1, Incarnation: [16]byte{1}}, Member{Broker: 2, Incarnation: [16]byte{2}}
	l, _ := NewLeader(LeaderOptions{Self: self, End: 30, Committable: 30, View: PartitionView{
		Leader: 1, LeaderEpoch: 5, Replicas: []metadata.BrokerID{1, 2}, ISR: []metadata.BrokerID{1, 2}, MinInsync: 1,
		Peers: []Peer{{self, "", true}, {other, "", true}},
	}})
	log := LeaderLog{Start: 10, End: 30, EndOf: func(e metadata.LeaderEpoch) EpochEnd {
		switch {
		case e < 2 || e > 5:
			return EpochEnd{-1, -1}
		case e < 5:
			return EpochEnd{2, 20}
		}
		return EpochEnd{5, 30}
	}}
	for _, c := range []struct {
		name string
		from Member
		q    FetchRequest
		want FetchResponse
	}{
		{"up to the end", other, FetchRequest{30, 5, 5}, FetchResponse{}},
		{"in the epoch before", other, FetchRequest{20, 2, 5}, FetchResponse{}},
		{"longer in the epoch before", other, FetchRequest{25, 2, 5}, FetchResponse{Diverging: &EpochEnd{2, 20}}},
		{"an epoch that is not here", other, FetchRequest{18, 3, 5}, FetchResponse{Diverging: &EpochEnd{2, 20}}},
		{"older than all", other, FetchRequest{18, 1, 5}, FetchResponse{Diverging: &EpochEnd{-1, 10}}},
		{"in sync up to what was deleted", other, FetchRequest{10, 1, 5}, FetchResponse{}},
		{"longer and diverging is not out of range", other, FetchRequest{99, 3, 5}, FetchResponse{Diverging: &EpochEnd{2, 20}}},
		{"below the start", other, FetchRequest{5, -1, 5}, FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 10, LeaderEnd: 30}},
		{
			"above the end without an epoch", other,
			FetchRequest{31, -1, 5},
			FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 10, LeaderEnd: 30},
		},
		{"an older leadership", other, FetchRequest{30, 5, 4}, FetchResponse{Failure: FetchFailureLeaderUnavailable}},
		{"a newer leadership", other, FetchRequest{30, 5, 6}, FetchResponse{Failure: FetchFailureLeaderUnavailable}},
		{
			"an earlier start of the broker",
			Member{Broker: 2, Incarnation: [16]byte{9}},
			FetchRequest{30, 5, 5},
			FetchResponse{Failure: FetchFailureLeaderUnavailable},
		},
		{
			"not a replica",
			Member{Broker: 3, Incarnation: [16]byte{3}},
			FetchRequest{30, 5, 5},
			FetchResponse{Failure: FetchFailureLeaderUnavailable},
		},
	} {
		c.want.Request = c.q
		got, _ := l.ValidateFetch(FollowerFetchState{Member: c.from, End: c.q.From}, c.q, log, time.Time{})
		if d := cmp.Diff(c.want, got); d != "" {
			t.Errorf("%s: %s", c.name, d)
		}
	}
}
