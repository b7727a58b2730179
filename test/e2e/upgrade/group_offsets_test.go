package upgrade

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestGroupsOfAReleaseGetOffsetsForNewPartitions(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.ReleaseBinary(t, "0.5.0")
	c := proc.NewCluster(t, 1, "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0")
	b := c.Broker(1)
	has := func(group, want string) {
		t.Helper()
		got := c.MustKctl("group", "export", group, "-o", "go={{.partition}}@{{.offset}}")
		if strings.Join(strings.Fields(got), " ") != want {
			t.Fatalf("%s has %q, want %s", group, got, want)
		}
	}
	c.SetBinary(released)
	c.Start()
	c.MustShell("kctl topic create t -p 1 && seq 9 | kctl produce t && echo t,0,4 | kctl group import stopped --yes")
	c.MustShell("kctl topic add-partitions t --to 2 --yes")
	c.MustShell("echo old | kctl produce t -p 1") // a live reset would give an empty partition an offset
	member, err := kgo.NewClient(kgo.SeedBrokers(c.BootstrapServers()...), kgo.ConsumerGroup("running"), kgo.ConsumeTopics("t"),
		kgo.DisableAutoCommit())
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	c.MustShell("kctl group wait running --state Stable")

	c.Upgrade()
	has("stopped", "0@4")
	c.MustShell("kctl group reset running --topic t:0 --to 2 --allow-new-topics --live --yes")
	c.MustShell("kctl topic add-partitions t --to 3 --yes")
	c.MustShell("kctl group wait running --state Stable --timeout 1m")
	has("stopped", "0@4 2@0")
	has("running", "0@2 2@0")

	b.Stop()
	b.AddSettings("karst.group.new.partitions.from.start=false")
	b.Start()
	c.MustShell("kctl topic add-partitions t --to 4 --yes")
	has("stopped", "0@4 2@0")
}
