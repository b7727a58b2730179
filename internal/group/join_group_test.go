package group

import (
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestStaticMemberRestartRebalancesOnlyDuringRevocation(t *testing.T) {
	type partitions = map[string][]int32
	for _, tt := range []struct {
		name, protocolType string
		owned, assigned    partitions
		failover           bool
		rebalances         bool
	}{
		{"eager member", consumerType, nil, partitions{"t": {0}}, false, false},
		{"keeps its partitions", consumerType, partitions{"t": {1, 0}}, partitions{"t": {0, 1}}, false, false},
		{"gains a partition", consumerType, partitions{"t": {0}}, partitions{"t": {0}, "u": {0}}, false, false},
		{"revokes a partition", consumerType, partitions{"t": {0, 1}}, partitions{"t": {0}}, false, true},
		{"revokes a partition of another topic", consumerType, partitions{"u": {0}}, partitions{"t": {0}}, false, true},
		{"revokes everything", consumerType, partitions{"t": {0}}, nil, false, true},
		{"revokes during a coordinator failover", consumerType, partitions{"t": {0, 1}}, partitions{"t": {0}}, true, true},
		{"not a consumer", "connect", partitions{"t": {0, 1}}, partitions{"t": {0}}, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newTestDriver(t)
			var joined *JoinResponse
			s.onReply = func(r Reply) {
				if r.Err != nil {
					t.Fatal(r.Err)
				}
				if a, ok := r.Response.(*JoinResponse); ok {
					joined = a
				}
			}
			start := func(owned partitions) JoinResponse {
				sub := kmsg.ConsumerMemberMetadata{Version: 3, Topics: []string{"t", "u"}}
				for topic, ps := range owned {
					sub.OwnedPartitions = append(sub.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition{Topic: topic, Partitions: ps})
				}
				joined = nil
				s.decide(&JoinRequest{
					InstanceID: "i", ProtocolType: tt.protocolType, Protocols: []Protocol{{"cooperative-sticky", sub.AppendTo(nil)}},
					SessionTimeout: time.Minute, RebalanceTimeout: time.Minute, MemberIDSuffix: strconv.Itoa(len(s.log)),
				})
				s.advance(10 * time.Second)
				if joined == nil {
					t.Fatal("JoinGroup got no response")
				}
				return *joined
			}

			first := start(tt.owned)
			var assignment kmsg.ConsumerMemberAssignment
			for topic, ps := range tt.assigned {
				assignment.Topics = append(assignment.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: topic, Partitions: ps})
			}
			s.decide(&SyncRequest{
				MemberID: first.MemberID, InstanceID: "i", Generation: first.Generation,
				Assignments: []Assignment{{first.MemberID, assignment.AppendTo(nil)}},
			})
			if tt.failover {
				s.failover()
			}
			if second := start(nil); (second.Generation > first.Generation) != tt.rebalances {
				t.Errorf("the restart changed generation %d to %d; want a rebalance: %v", first.Generation, second.Generation, tt.rebalances)
			}
		})
	}
}
