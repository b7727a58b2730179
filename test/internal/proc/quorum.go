package proc

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
)

// DescribeQuorum asks a cluster of Karst or Kafka until it names its controller and its voters.
func DescribeQuorum(t testing.TB, ask func(kmsg.Request) (kmsg.Response, error)) (controller int, voters []int) {
	t.Helper()
	var q kmsg.DescribeQuorumResponseTopicPartition
	testkit.AwaitCostly(t, func() error {
		resp, err := ask(&kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{{
			Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1),
		}}})
		if err != nil {
			return err
		}
		for _, topic := range resp.(*kmsg.DescribeQuorumResponse).Topics {
			q = topic.Partitions[0]
		}
		return testkit.ErrorUnless(q.ErrorCode == 0 && q.LeaderID > 0, "there is no controller: %+v", resp)
	})
	for _, v := range q.CurrentVoters {
		voters = append(voters, int(v.ReplicaID))
	}
	return int(q.LeaderID), voters
}
