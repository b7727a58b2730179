package process

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestBackupCommandsNameTheLevelThatAReleaseLacks(t *testing.T) {
	testkit.SlowParallel(t)
	c, _ := releasedBroker(t)
	c.Start()
	for _, line := range []string{"backup list", "backup create", "backup restore --take-over", "store check"} {
		if _, said, status := c.Kctl(strings.Fields(line)...); status != 7 || !strings.Contains(said, "cluster level 3") {
			t.Errorf("kctl %s: status %d, %s", line, status, said)
		}
	}
	c.MustKctl("topic", "create", "t")
	c.MustKctl("topic", "describe", "t")
	c.MustKctl("topic", "delete", "t", "--yes")
}
