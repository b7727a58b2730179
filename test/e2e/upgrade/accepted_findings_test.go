package upgrade

import (
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestAcceptedFindingsSurviveAnUpgradeAndRollback(t *testing.T) {
	testkit.SlowParallel(t)
	old := proc.PreviousReleaseBinary(t)
	c := proc.NewCluster(t, 3)
	c.Broker(1).SetBinary(old)
	c.Broker(2).SetBinary(old)
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "a", "b", "-c", "min.insync.replicas=1")
	c.MustKctl("notify", "accept", "low-min-isr", "a")
	c.MustKctl("notify", "accept", "low-min-isr", "b")
	for _, binary := range []string{old, proc.Binary(t)} {
		b := c.Broker(3)
		b.Stop()
		b.SetBinary(binary)
		b.Start()
		c.AwaitHealth()
		c.MustKctl("config", "set", "broker", "default", "log.cleaner.threads=2")
	}
	if found, status, _ := c.Findings("low-min-isr"); len(found) != 2 || status != 0 {
		t.Errorf("status %d: %+v", status, found)
	}
}
