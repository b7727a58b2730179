package broker

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
)

func TestThrottleAppliesOnlyToItsReassignment(t *testing.T) {
	// The first fetch is never delayed, so it must be too small to return the whole log.
	c := newTestCluster(t, 3, clusterOptions{maxLag: time.Hour, fetch: replica.FetchSettings{MaxBytes: 1}})
	throttle := func(topic string, target ...metadata.BrokerID) {
		meta, _ := c.image().Topic(topic)
		c.apply(metadata.SetConfigs{Resource: metadata.ReassignmentThrottlesResource, Set: map[string]string{
			metadata.ThrottleKey(metadata.PartitionID{Topic: meta.ID}): metadata.ReassignmentThrottle{BytesPerSecond: 1, Target: target}.String(),
		}})
	}
	c.topic("t", nil, 1, 2)
	for range 20 {
		c.mustCommit(1, "t", 10)
	}
	throttle("t", 1, 2, 3)
	c.change("t", func(ch *metadata.PartitionChange) {
		ch.Replicas, ch.Adding = []metadata.BrokerID{1, 2, 3}, []metadata.BrokerID{3}
	})
	for range 20 {
		c.mustCommit(1, "t", 10) // broker 2 is in sync, and not throttled
	}
	if l, _ := c.nodes[3].dirs.Get(tp("t")); l.End() >= 200 {
		t.Error("the paced replica has caught up")
	}
	throttle("t", 3, 2, 1) // as if the reassignment had been replaced
	c.untilISR("t", 1, 2, 3)
	c.untilEqual("t")
}
