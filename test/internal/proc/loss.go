package proc

import (
	"strings"

	"github.com/karstlog/karst/internal/testkit"
)

// ExpectNoLoss fails the test at its end if a broker has reported that a leader lacks committed
// records. It reads the logs, because a restart resets karst_replica_committed_truncations_total.
func (c *Cluster) ExpectNoLoss() {
	c.t.Cleanup(func() {
		for i, b := range c.Brokers {
			for line := range strings.Lines(b.Log()) {
				if testkit.IsDataLossLogLine(line) {
					c.t.Errorf("broker %d reports a loss that no fault explains: %s", i+1, line)
				}
			}
		}
	})
}
