package process

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Brokers of 0.7.0 send all their reports in every message, and no hash of them. Only broker 1 has a
// retention that is long enough for the topic "kept", so every leader needs that broker's report.
func TestUpgradeAndDowngradeKeepTheLongestRetention(t *testing.T) {
	released, current := proc.Release(t, "0.7.0"), proc.Binary(t)
	t.Parallel()
	const checkInterval = "log.retention.check.interval.ms=100"
	aged := newAgedCluster(t, released, checkInterval)
	c := aged.c
	restart := func(id int, binary string) {
		c.Broker(id).Stop()
		c.Broker(id).SetBinary(binary)
		c.Broker(id).Start()
	}
	c.Broker(1).AddSettings("log.retention.hours=8760")
	restart(1, released)
	c.AwaitHealth()
	c.MustKctl("topic", "create", "kept", "expired", "-p", "3", "-r", "3", "-c", "min.insync.replicas=1")
	writeAged(t, client(t, c.Broker(1).Addr), "kept", 30*aDay)

	check := func(leader int) {
		t.Helper()
		demandRetentionOn(t, c, leader)
		demandText(t, c.AwaitFinding("settings-differ").Evidence, "on broker 1")
		for id, want := range map[string]int{"settings-differ": 1, "clock-skew": 0, "retention-held": 0} {
			if found, _, _ := c.Findings(id); len(found) != want {
				t.Errorf("want %d findings with the id %s: %+v", want, id, found)
			}
		}
	}
	for _, id := range []int{2, 1, 3} {
		restart(id, current)
		c.AwaitHealth()
		check(id)
	}

	// While broker 1 is down, its report reaches a new broker of each version from the other version.
	c.Broker(1).Stop()
	c.Add(4, checkInterval).SetBinary(released)
	c.Broker(4).Start()
	check(4)
	for _, id := range []int{2, 3} {
		restart(id, released)
		check(id)
	}
	c.Add(5, checkInterval).Start()
	check(5)
	restart(2, current)
	check(2)

	c.Broker(1).SetBinary(released)
	c.Broker(1).Start()
	for _, id := range []int{2, 5} {
		restart(id, released)
	}
	c.AwaitHealth()
	check(5)
	aged.end()
}

// takeLeadership makes a broker the leader of the partitions, and removes no replica. A leader of
// 0.7.0 cannot confirm a handover, so a reassignment could not replace it.
func takeLeadership(t *testing.T, cl *kgo.Client, partitions kadm.TopicsSet, leader int32) {
	t.Helper()
	admin := kadm.NewClient(cl)
	testkit.AwaitCostly(t, func() error {
		topics, err := admin.ListTopics(within(t), partitions.Topics()...)
		if err = cmp.Or(err, topics.Error()); err != nil {
			return err
		}
		var moves kadm.AlterPartitionAssignmentsReq
		others := map[int32]bool{}
		topics.EachPartition(func(p kadm.PartitionDetail) {
			if p.Replicas[0] != leader {
				rest := slices.DeleteFunc(slices.Clone(p.Replicas), func(id int32) bool { return id == leader })
				moves.Assign(p.Topic, p.Partition, append([]int32{leader}, rest...))
			}
			if p.Leader != leader {
				others[p.Leader] = true
			}
		})
		if _, err := admin.AlterPartitionAssignments(within(t), moves); err != nil {
			return err
		}
		electPreferred(t, cl, partitions, slices.Collect(maps.Keys(others)))
		return testkit.Unless(len(others) == 0, "other brokers still lead: %v", others)
	})
}

// demandRetentionOn is demandRetention with one broker as the leader of all partitions, because only
// a leader applies retention.
func demandRetentionOn(t *testing.T, c *proc.Cluster, leader int) {
	t.Helper()
	addr := c.Broker(leader).Addr
	cl := client(t, addr)
	admin := kadm.NewClient(cl)
	var moves kadm.AlterPartitionAssignmentsReq
	var partitions kadm.TopicsSet
	follower := int32(2)
	if leader == 2 {
		follower = 3
	}
	for _, topic := range []string{"kept", "expired"} {
		for p := range int32(3) {
			moves.Assign(topic, p, []int32{int32(leader), follower})
			partitions.Add(topic, p)
		}
	}
	takeLeadership(t, cl, partitions, int32(leader))
	testkit.AwaitCostly(t, func() error {
		moved, err := admin.AlterPartitionAssignments(within(t), moves)
		return cmp.Or(err, moved.Error())
	})
	testkit.AwaitCostly(t, func() error {
		m, err := kmsg.NewPtrMetadataRequest().RequestWith(within(t), cl)
		if err != nil {
			return err
		}
		for _, topic := range m.Topics {
			for _, p := range topic.Partitions {
				if partitions.Lookup(*topic.Topic, p.Partition) && (p.Leader != int32(leader) || len(p.ISR) != 2) {
					return fmt.Errorf("%s has the partition %+v", *topic.Topic, p)
				}
			}
		}
		return nil
	})
	demandRetention(t, c, addr, 3)
}
