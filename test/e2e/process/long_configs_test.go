package process

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestOversizedConfigValueFromAReleaseCanBeRemoved(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.Release(t, "0.7.0") // the last release that stores such a value
	pairs := make([]string, 6000)
	for i := range pairs {
		pairs[i] = fmt.Sprint(i, ":1")
	}
	oversized := partitionops.LeaderReplicas + "=" + strings.Join(pairs, ",")
	c := proc.NewCluster(t, 1)
	b := c.Broker(1)
	c.SetBinary(released)
	c.Start()
	c.MustKctl("topic", "create", "t", "-c", oversized, "-c", "retention.ms=86400000")
	c.Upgrade()

	requireText(t, c.MustKctl("config", "get", "topic", "t"), "86400000", "(hidden)")
	c.MustKctl("config", "set", "topic", "t", "retention.ms=172800000")
	requireText(t, c.MustKctl("kafka-topics", "--bootstrap-server", b.Addr, "--describe"),
		"retention.ms=172800000", partitionops.LeaderReplicas+"=null")
	exported := certstest.File(t, c.MustKctl("export"))
	c.MustKctl("apply", "-f", exported, "--prune", "--yes")
	requireText(t, c.MustKctl("config", "list"), partitionops.LeaderReplicas)
	requireText(t, c.MustKctl("apply", "-f", certstest.File(t, "topics: [{name: t}]"), "--prune", "--dry-run"), "[hidden]")
	requireText(t, c.MustKctl("config", "unset", "topic", "t", partitionops.LeaderReplicas), "[hidden]", "done")
	if all := c.MustKctl("config", "list"); strings.Contains(all, partitionops.LeaderReplicas) {
		t.Errorf("the value is still set:\n%s", all)
	}
}

// A list of this topic's replicas would exceed the size limit of a config value.
func TestReassignmentThrottleOfATopicWithThousandsOfPartitions(t *testing.T) {
	testkit.SlowParallel(t)
	const partitions = 2700
	c := proc.NewCluster(t, 3)
	c.Start()
	tool := func(name string, args ...string) string {
		return c.MustKctl(append([]string{name, "--bootstrap-server", c.Broker(1).Addr}, args...)...)
	}
	tool("kafka-topics", "--create", "--topic", "t", "--replica-assignment", strings.Repeat("1:2,", partitions-1)+"1:2")
	c.AwaitHealth()
	var plan partitionops.ReassignmentFile
	for p := range int32(partitions) {
		plan.Partitions = append(plan.Partitions,
			partitionops.ReassignmentFileEntry{Topic: "t", Partition: p, Replicas: []int32{2, 1}})
	}
	plan.Version, plan.Partitions[0].Replicas = 1, []int32{1, 3}
	file := certstest.File(t, string(certstest.Must(json.Marshal(plan))))
	reassign := func(args ...string) {
		tool("kafka-reassign-partitions", append(args, "--reassignment-json-file", file)...)
	}
	leaders := func() string { return c.MustKctl("config", "get", "topic", "t", partitionops.LeaderReplicas) }
	for _, end := range []string{"--cancel", "--verify"} {
		reassign("--execute", "--throttle", "1000000")
		requireText(t, leaders(), "*")
		c.MustKctl("partition", "reassign", "--status", "--wait")
		reassign(end)
		if got := leaders(); strings.Contains(got, "*") {
			t.Errorf("%s has left the throttle:\n%s", end, got)
		}
	}
}
