package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestCommandsAccountForRunningReassignment(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3)
	w := newHarness(t, c.Bootstrap()[0])
	w.expect("topic create big small --assignments 0:1", 0)
	w.fill("big", strings.Repeat("x", 500_000), 16)
	has := func(topic, replicas string, moves int) {
		t.Helper()
		w.waitUntil(topic+" has replicas "+replicas, func() bool {
			resp, err := ops.MetadataRequest([]string{topic}).RequestWith(t.Context(), w.cl)
			running, err2 := w.adm.ListPartitionReassignments(t.Context(), kadm.TopicsSet{topic: {0: {}}})
			return err == nil && err2 == nil && output.JoinInts(resp.Topics[0].Partitions[0].Replicas) == replicas && len(running[topic]) == moves
		})
	}
	plan := func(topic string, to int) string {
		return "kafka-reassign-partitions --reassignment-json-file " + w.file(fmt.Sprintf(`{"partitions":[{"topic":%q,"partition":0,"replicas":[%d]}]}`, topic, to))
	}
	w.expect(plan("big", 2)+" --execute --throttle 1", 0)
	has("big", "2,1", 1)

	w.expect("partition reassign --status", 0, `big +0 +1 +2 +2 +running .* up to 1 B/s +1 B/s +\d`)
	w.expect("partition reassign --status --dry-run", 0, `big +0 +1 +2 +2 +running`)
	w.expect("cluster decommission 1 --status --dry-run -o json", 0, `"status": "unchanged"`, "!dry run")
	for _, more := range []string{"--cancel", "--cancel --yes", "--give-up --yes --no-wait"} {
		w.expect("cluster decommission 1 --status -o json "+more, 0, `"status": "unchanged"`)
	}
	for _, q := range []kctlmsg.DecommissionRequest{{Status: true}, {DryRun: true}} {
		q.Broker, q.Cancel = 1, true
		if _, err := kctlmsg.Decommission.Call(t.Context(), w.kctlClient().SeedBrokers()[0], q); err != nil {
			t.Fatal(err)
		}
	}
	has("big", "2,1", 1)
	w.expect("partition reassign small -r 3", 0, "!min.insync")
	w.expect("partition reassign --status bgi", exit.NotFound)
	w.expect("partition list --moving -o jsonl", 0, `"adding":\[2\],"removing":\[1\]`, "!small")
	w.expect("kafka-reassign-partitions --list", 0, `big-0: replicas: 2,1. adding: 2. removing: 1.`)
	w.expect("kafka-topics --describe --topic big", 0, "ReplicationFactor: 1", "Adding Replicas: 2\tRemoving Replicas: 1")
	w.expect(plan("big", 2)+" --verify", 0, "still in progress", "!Clearing")
	w.expect(plan("small", 1)+" --verify", 0, "is completed", "!Clearing")
	w.expect(plan("small", 3)+" --execute", 1, "--additional")
	w.expect("partition reassign big --to 2 --yes --wait --timeout 2s", exit.Timeout, "!done")
	w.expect("partition reassign big --to 3", 0, `big +0 +1 +3 +3 +planned`) // the target is one replica, although there are two for now
	w.expect("apply -f "+w.file("topics: [{name: big, replication_factor: 1}]"), 0, "nothing to change")
	w.expect("partition reassign --cancel", 0, "dry run")
	has("big", "2,1", 1)

	w.expect("partition reassign --cancel --yes", 0, `big +0 +1 +1 +- +cancelled`)
	has("big", "1", 0)
	w.expect("partition reassign --status", 0, "no reassignment between brokers")
	w.expect(plan("big", 3)+" --execute --throttle 1", 0)
	has("big", "3,1", 1)
	w.expect(plan("big", 3)+" --cancel", 0, "Successfully cancelled partition reassignment for: big-0", "Clearing")
	has("big", "1", 0)

	w.expect("partition reassign big --to 3 --yes --wait --timeout 1m", 0, "done")
	w.expect("partition reassign big --away-from 3 --yes --wait --timeout 1m", 0, "done")
	c.Broker(3).Stop()
	if n := strings.Count(w.expect("consume big --meta-only", 0), "\n"); n != 16 {
		t.Errorf("%d records are left after the old broker stopped", n)
	}
}

func TestInvalidPlanReportsEveryErrorAndReassignsNothing(t *testing.T) {
	w := newHarness(t, karsttest.StartCluster(t, 2).Bootstrap()[0])
	w.expect("topic create t --assignments 0:1;1:1;2:1;3:1", 0)
	file := w.file("\ufeff" + `{"partitions":[{"topic":"t","partition":0,"replicas":[2,2]},
		{"topic":"t","partition":1,"replicas":[1,2],"log_dirs":["any"]}, {"topic":"t","partition":2,"replicas":[77]},
		{"topic":"t","partition":3,"replicas":[2]}, {"topic":"t","partition":9,"replicas":[2]}]}`)
	all := []string{"t-0 lists broker 2 twice", "t-1 has 2 replicas and 1 log_dirs", "t-2: Unknown broker id 77", "t-9: UNKNOWN_TOPIC"}
	w.expect("partition reassign --yes --file "+file, exit.Usage, all...)
	w.expect("kafka-reassign-partitions --execute --throttle 5 --reassignment-json-file "+file, 1, all...)
	w.expect("kafka-reassign-partitions --verify --reassignment-json-file "+file, 1, all...)
	w.expect("partition reassign --yes --file "+w.file(`{"partitions":[{"topic":"t","partiton":3,"replicas":[2]}]}`),
		exit.Usage, "line 1: partition is missing")
	w.expect("partition list t -o go={{.replicas}}", 0, "!2")
	w.expect("config list", 0, "!throttled")

	// An empty list is not "all", and a missing partition is not partition 0.
	w.expect("kafka-leader-election --election-type unclean --path-to-json-file "+w.file(`{"partitions":[]}`), 1, "contains no partitions")
	w.expect("kafka-reassign-partitions --generate --broker-list 2 --topics-to-move-json-file "+w.file(`{"topics":[]}`),
		1, "contains no topics")
	w.expect("kafka-delete-records --offset-json-file "+w.file(`{"partitions":[{"topic":"t","offset":-1}]}`), 1, "partition is missing")
}
