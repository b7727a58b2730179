package process

import (
	"strconv"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestMajorityStartsWithoutItsSeedBroker(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 4)
	seed, two, three, four := c.Broker(1), c.Broker(2), c.Broker(3), c.Broker(4)
	seed.SetFlags("--id", "1", "--bootstrap")
	for id := 2; id <= 4; id++ {
		c.Broker(id).SetFlags("--id", strconv.Itoa(id), "--join", seed.Gossip)
	}
	awaitVoters := func() {
		testkit.AwaitCostly(t, func() error {
			list, _, _ := c.Kctl("cluster", "raft", "list")
			return testkit.ErrorUnless(strings.Count(list, " voter") == 2, "no leader with two other voters:\n%s", list)
		})
	}
	only := func(brokers ...*proc.Broker) {
		t.Helper()
		for _, b := range c.Brokers {
			if b.Running() {
				b.Kill()
			}
		}
		for _, b := range brokers {
			b.StartWithoutWaiting()
		}
		for _, b := range brokers {
			b.Await("serve clients", b.ReportedReady)
		}
	}
	only(seed, two, three)
	awaitVoters()
	four.Start()
	c.MustShell("kctl topic create t --assignments 0:2,3,4 && seq 100 | kctl produce t")

	only(two, three)
	seed.AllocateAddrs() // it has no --join, and nobody knows where it is
	seed.Start()
	four.Start()
	c.AwaitHealth()

	c.MustKctl("cluster", "decommission", "1", "--yes")
	testkit.Eventually(t, "the removed broker has ended", func() bool { return !seed.Running() })
	awaitVoters()
	c.AwaitHealth()
	four.AllocateAddrs()
	only(three, four)

	for _, b := range c.Brokers[1:] {
		b.AllocateAddrs()
	}
	for _, b := range c.Brokers[1:] {
		b.SetFlags("--join", two.Gossip)
	}
	only(two, three, four)
	c.AwaitHealth()
	e2ekit.RequireText(t, c.MustShell("kctl consume t -n 100 | wc -l"), "100")
}
