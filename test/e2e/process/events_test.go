package process

import (
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// awaitEvents waits until `kctl events`, asked at one broker, prints all the patterns.
func awaitEvents(t *testing.T, c *proc.Cluster, at int, patterns ...string) (text string) {
	t.Helper()
	testkit.AwaitCostly(t, func() error {
		out, printedText, status := c.Kctl("events", "--since", "1h", "-b", c.Broker(at).Addr)
		text = out + printedText
		for _, p := range patterns {
			if status != 0 || !regexp.MustCompile(p).MatchString(text) {
				return testkit.ErrorUnless(false, "status %d, and %q is lacking:\n%s", status, p, text)
			}
		}
		return nil
	})
	return text
}

func TestEventHistorySurvivesKillsAndNeedsNoQuorum(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	c.MustKctl("config", "set", "topic", "t", "retention.ms=30d")
	changes := []string{
		`topic t was created: 3 partitions, replication factor 3.* \(by ANONYMOUS at 127\.\S+ with kctl\)`,
		`topic t got new settings: retention.ms=2592000000`,
	}
	if text := awaitEvents(t, c, 1, changes...); strings.Count(text, " change ") != len(changes) {
		t.Errorf("nobody has ordered other changes:\n%s", text)
	}
	c.Broker(3).Stop()
	c.Broker(2).Signal(syscall.SIGSTOP)
	c.AwaitFinding("no-controller")
	awaitEvents(t, c, 1, `broker 1 started for the first time`, `brokers 2\D+3 is unavailable: no response`)
	if out := c.MustKctl("events", "-o", "jsonl", "-b", c.Broker(1).Addr); !strings.Contains(out, `"kind":"gap"`) {
		t.Errorf("a script is not told of the gap:\n%s", out)
	}
	c.Broker(1).Kill()
	c.Broker(2).Kill()
	c.Start()
	awaitEvents(t, c, 2, append(changes, `broker 1 started after an unclean shutdown`, `broker 2 started after an unclean`,
		`(?s)broker 3 stopped on request.*broker 3 started after a clean shutdown`)...)
}
