package main

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestCommandsExplainTheProtectionOfATopic(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("orders", 1, "retention.ms", "30d"), karsttest.Topic("other", 1))
	w.fill("orders", "x", 3)
	w.expect("config set broker default karst.topic.protected=orders", 0, "!no effect")
	for _, line := range []string{
		"topic delete orders", "topic delete --regex ^orders", "topic trim orders --before-offset end",
		"topic alter orders -c retention.ms=1h", "topic alter orders --unset retention.ms",
		"config set broker default log.retention.bytes=1GiB",
		"apply --prune -f " + w.file("topics:\n- {name: orders}\n"),
	} {
		for _, flag := range []string{" --dry-run", " --yes"} {
			w.expect(line+flag, exit.Failed, "POLICY_VIOLATION.*orders is protected.*karst.topic.protected")
		}
	}
	w.expect("apply --prune -f "+w.file("topics:\n- {name: orders, configs: {retention.ms: 720h}}\n"), 0)
	w.expect("topic describe orders --configs", 0, "!karst.topic")
	w.expect("topic delete other --yes", 0)
	w.expect("config unset broker default karst.topic.protected", 0, "no topic is protected")
	w.expect("topic delete orders --yes", 0)
}

func TestCommandsExplainTheMinimumReplicationFactor(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3, karsttest.Setting("default.replication.factor", "1"))
	w := newHarness(t, c.Bootstrap()[0])
	w.expect("config set broker default karst.topic.min.replication.factor=3", 0)
	w.expect("topic create orders -p 1", 0, `orders +create +1 +3 +done`)
	for _, line := range []string{
		"topic create other -r 2 --dry-run", "topic create other -r 2",
		"partition reassign orders -r 2 --dry-run", "partition reassign orders -r 2 --yes",
		"partition reassign orders -r 2 --yes --throttle 1MiB/s",
	} {
		w.expect(line, exit.Failed, "POLICY_VIOLATION.*karst.topic.min.replication.factor is 3")
	}
}
