package process

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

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
	file := certstest.WriteTempFile(t, string(certstest.Must(json.Marshal(plan))))
	reassign := func(args ...string) {
		tool("kafka-reassign-partitions", append(args, "--reassignment-json-file", file)...)
	}
	leaders := func() string {
		return c.MustKctl("config", "get", "topic", "t", partitionops.LeaderThrottledReplicasConfig)
	}
	for _, end := range []string{"--cancel", "--verify"} {
		reassign("--execute", "--throttle", "1000000")
		e2ekit.RequireText(t, leaders(), "*")
		c.MustKctl("partition", "reassign", "--status", "--wait")
		reassign(end)
		if got := leaders(); strings.Contains(got, "*") {
			t.Errorf("%s has left the throttle:\n%s", end, got)
		}
	}
}
