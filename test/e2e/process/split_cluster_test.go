package process

import (
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Each broker first starts standalone, as after the installation of a package, and only then gets
// the settings of a cluster. The test then follows the findings' advice, or empties every broker.
func TestAccidentallySplitClusterIsReportedAndFixed(t *testing.T) {
	testkit.SlowParallel(t)
	for name, kept := range map[string]int{"keep one": 1, "start afresh": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := splitInThree(t)
			for _, b := range c.Brokers {
				awaitOutput(t, c, 10, []string{"doctor", "-b", b.Addr}, "broker-alone", "foreign-cluster", "move their data")
				awaitOutput(t, c, 10, []string{"cluster", "health", "-b", b.Addr}, "broker-alone")
				awaitOutput(t, c, 2, []string{"check", "health", "--http-addr", b.HTTP}, "belongs to another cluster")
				if status, _ := b.Readyz(); status != 200 {
					t.Errorf("/readyz: %d", status)
				}
				b.Await("the findings are known", func() bool { return b.Metric("karst_findings_known") == 1 })
				for _, id := range []string{"broker-alone", "foreign-cluster"} {
					if n := b.Metric(`karst_findings{id="` + id + `",severity="critical"}`); n < 1 {
						t.Errorf("the metric of %s is %v", id, n)
					}
				}
				e2ekit.RequireText(t, b.Log(), "running as a single-broker cluster", "move their data directories elsewhere")
			}
			awaitOutput(t, c, 10, []string{"doctor"}, "several-clusters", "3 clusters")
			c.MustKctl("topic", "create", "t", "-b", c.Broker(1).Addr)

			for _, b := range c.Brokers[kept:] {
				b.Stop()
				if err := os.Rename(b.Data, b.Data+".old"); err != nil {
					t.Fatal(err)
				}
			}
			c.Start()
			c.AwaitHealth()
			for _, id := range []string{"broker-alone", "foreign-cluster", "several-clusters"} {
				c.AwaitNoFinding(id)
			}
			c.MustKctl("check", "health", "--http-addr", c.Broker(1).HTTP)
			if topics := c.MustKctl("topic", "list", "-o", "name", "-b", c.Broker(3).Addr); len(strings.Fields(topics)) != kept {
				t.Errorf("topics: %q", topics)
			}
		})
	}
}

func splitInThree(t *testing.T) *proc.Cluster {
	c := proc.NewCluster(t, 3)
	for _, b := range c.Brokers {
		b.SetFlags()
	}
	c.Start()
	for _, b := range c.Brokers {
		b.Stop()
		b.SetFlags("--bootstrap-expect", "3", "--join", c.GossipSeeds())
	}
	c.Start()
	return c
}

// awaitOutput repeats a command until it exits with a status, and its stdout and stderr together
// contain all texts.
func awaitOutput(t *testing.T, c *proc.Cluster, want int, args []string, texts ...string) (all string) {
	t.Helper()
	testkit.Eventually(t, "kctl "+strings.Join(args, " ")+" says "+strings.Join(texts, ", "), func() bool {
		out, printedText, status := c.Kctl(args...)
		all = out + printedText
		for _, text := range texts {
			if !strings.Contains(all, text) {
				return false
			}
		}
		return status == want
	})
	return all
}
