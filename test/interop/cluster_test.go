package interop

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/proc"
)

// cluster is three broker processes.
type cluster struct{ *proc.Cluster }

// serveCluster starts three brokers, which are killed at the end of the test.
func serveCluster(t *testing.T, settings ...string) *cluster {
	t.Helper()
	c := &cluster{proc.NewCluster(t, 3, settings...)}
	c.Start()
	c.awaitHealthy()
	return c
}

func (c *cluster) bootstrap() string { return strings.Join(c.BootstrapServers(), ",") }

// awaitHealthy waits until all three brokers serve clients and all replicas are in sync. It fails
// the test if a broker has exited, whereas AwaitHealth would count only the others.
func (c *cluster) awaitHealthy() {
	for _, b := range c.Brokers {
		b.Await("keep running and serve clients", func() bool { return b.Running() && b.ReportedReady() })
	}
	c.AwaitHealth()
}

// restart kills brokers and starts them again. The others run for a moment while one is down.
func (c *cluster) restart(brokers ...*proc.Broker) {
	for _, b := range brokers {
		b.Kill()
	}
	if len(brokers) == 1 {
		time.Sleep(500 * time.Millisecond)
	}
	for _, b := range brokers {
		b.StartWithoutWaiting()
	}
	c.awaitHealthy()
}
