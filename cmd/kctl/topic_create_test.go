package main

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/karsttest"
)

func TestMinISRFollowsTheReplicationFactor(t *testing.T) {
	testkit.SlowParallel(t)
	w := newHarness(t, karsttest.StartCluster(t, 3).Bootstrap()[0])
	has := func(topic, minimum, source string) {
		t.Helper()
		w.waitUntil(topic+" has the minimum "+minimum, func() bool {
			return strings.Contains(w.expect("topic describe "+topic, 0), "  min.insync "+minimum+"  ")
		})
		w.expect("config get topic "+topic+" min.insync.replicas", 0, " "+minimum+" +"+source)
	}
	for line, minimum := range map[string]string{
		"plain": "2", "three -r 3": "2", "placed --assignments 0:1,2,3": "2", "pair -r 2": "1", "single -r 1": "1",
	} {
		w.expect("topic create "+line, 0, "!warning")
		has(strings.Fields(line)[0], minimum, "default")
	}
	w.expect("partition reassign single -r 3 --yes --wait", 0)
	has("single", "2", "default")
	w.expect("partition reassign plain -r 2 --yes --wait", 0)
	has("plain", "1", "default")
	w.expect("config set broker default min.insync.replicas=1", 0)
	has("three", "1", "dynamic-default")
}

// startNode runs a broker with options that karsttest does not offer.
func startNode(t *testing.T, o node.Options, flags map[string]string) *node.Node {
	flags["listeners"] = "127.0.0.1:0"
	loaded, err := configload.Load(configload.Options{Flags: flags, Embedded: true})
	if err != nil {
		t.Fatal(err)
	}
	o.Config, o.Static, o.InMemory = loaded.Broker, loaded.Static, true
	n := node.New(o)
	ended := make(chan error, 1)
	go func() { ended <- n.Run(t.Context()) }()
	select {
	case <-n.Ready():
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Log(err)
		}
	})
	return n
}

func TestTopicCreateIsNotDoneIfLogCannotBeOpened(t *testing.T) {
	disk := vfs.NewMem(1)
	disk.IgnoreCase()
	n := startNode(t, node.Options{FS: disk}, map[string]string{"karst.http.addr": ""})
	w := newHarness(t, n.Addr("PLAINTEXT").String())
	w.expect("topic create orders", 0, "done")
	w.expect("topic create ORDERS", exit.Failed, "!done", "unconfirmed", "cannot open the log of ORDERS-0")
	w.expect("kafka-topics --create --topic Orders", exit.Failed, "cannot open the log of Orders-0")
}
