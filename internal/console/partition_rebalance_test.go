package console_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

func TestRebalanceShowsThePlanAndStartsIt(t *testing.T) {
	t.Parallel()
	c := karsttest.StartCluster(t, 2, settings(on, loopback)...)
	cl := connect(t, c.Bootstrap())
	topic := kmsg.CreateTopicsRequestTopic{Topic: "t", NumPartitions: -1, ReplicationFactor: -1}
	for p := range int32(8) {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{1}})
	}
	retry(t, func() error {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = append(req.Topics, topic)
		resp, err := req.RequestWith(t.Context(), cl)
		if err != nil || resp.Topics[0].ErrorCode == kerr.TopicAlreadyExists.Code {
			return err
		}
		return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	})
	u := newUser(t, c.Broker(1))
	u.await(200, "/moves", "broker 2 has 0 B in 0 replicas, but would have 0 B in 4")
	u.await(200, "/moves/rebalance?format=csv", "\n2,0,4,0,4,")
	u.await(200, "/moves/rebalance?throttle=1MiB/s",
		"4 partitions to change, 0 B to copy in 4 replicas: about 1s at 1.0 MiB/s")
	u.post(400, "/moves/rebalance", "do=Start rebalance&copies=0&throttle=fast")
	retry(t, func() error { // the throttle waits for the cluster's level
		status, body := u.send("/moves/rebalance", u.signed("do=Start rebalance&copies=0&throttle=1MiB/s"))
		if status != 200 || !strings.Contains(body, "Started: 4 partitions") {
			return errors.New(body)
		}
		return nil
	})
	u.await(200, "/moves/rebalance", "Nothing to move.")
	u.await(200, "/moves/rebalance?format=csv", "\n2,4,4,4,4,")
}
