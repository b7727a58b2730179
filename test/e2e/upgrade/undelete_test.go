package upgrade

import (
	"regexp"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestDeletedTopicsSurviveAnUpgradeAndRollback(t *testing.T) {
	testkit.SlowParallel(t)
	old, current := proc.PreviousReleaseBinary(t), proc.Binary(t)
	c := proc.NewCluster(t, 3, "offsets.topic.num.partitions=3")
	for _, b := range c.Brokers { // the commands are those of this build
		b.SetBinary(old)
	}
	c.Start()
	c.AwaitHealth()
	restart := func(binary string, ids ...int) {
		for _, id := range ids {
			c.Broker(id).Stop()
			c.Broker(id).SetBinary(binary)
			c.Broker(id).Start()
			c.AwaitHealth()
		}
	}
	c.MustKctl("topic", "create", "during", "after", "-p", "1", "-r", "3")
	c.MustShell("for t in during after; do seq 5 | kctl produce $t && kctl consume $t -g app -s start -n 2; done")

	restart(current, 1)
	c.MustKctl("topic", "delete", "during", "--yes")
	proc.AwaitKctl(t, c, "during", "topic", "list", "--deleted")
	_, stderr, status := c.Kctl("topic", "undelete", "during") // the error depends on the controller's release
	if status == 0 || !regexp.MustCompile(`upgrade\s+all\s+brokers|cluster\s+level\s+7`).MatchString(stderr) {
		t.Errorf("an undelete during the upgrade: status %d: %s", status, stderr)
	}
	restart(current, 2, 3)
	c.MustKctl("topic", "delete", "after", "--yes")

	restart(old, 1, 2, 3)
	proc.AwaitKctl(t, c, "\ncluster level 6\n", "cluster", "status")
	e2ekit.RequireText(t, c.MustKctl("broker", "prune", "1", "--dry-run"), "during", "after")
	c.MustKctl("topic", "create", "after")
	c.MustKctl("topic", "delete", "after", "--yes")

	restart(current, 1, 2, 3)
	c.MustKctl("topic", "undelete", "during", "after")
	proc.AwaitKctl(t, c, "\ncluster level 7\n", "cluster", "status")
	if got := c.MustKctl("consume", "during", "-s", "start", "--exit"); got != "1\n2\n3\n4\n5\n" {
		t.Errorf("the topic that was deleted during the upgrade has %q", got)
	}
	if got := c.MustKctl("consume", "after", "-g", "app", "--exit"); got != "3\n4\n5\n" {
		t.Errorf("the group reads %q", got)
	}
}
