package process

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Broker 3 is suspended, so it resumes with metadata in which it is still in sync. In the
// partitions that it led, retention also deletes all records of its last epoch.
func TestFollowerBehindRetentionReportsNoLoss(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3, "log.retention.check.interval.ms=100", "log.segment.bytes=1048576",
		"karst.store=file://"+t.TempDir(), "remote.log.manager.task.interval.ms=50")
	c.ExpectNoLoss()
	c.Start()
	c.AwaitHealth()
	deleted := []string{"-c", "retention.bytes=1"}
	tiered := []string{"-c", "remote.storage.enable=true", "-c", "local.retention.bytes=1"}
	followed, led := []string{"--assignments", "0:1,2,3"}, []string{"--assignments", "0:3,1,2"}
	topics := map[string][]string{
		"deleted": slices.Concat(deleted, followed), "deleted-led": slices.Concat(deleted, led),
		"tiered": slices.Concat(tiered, followed), "tiered-led": slices.Concat(tiered, led),
	}
	cl := e2ekit.Client(t, "", kgo.SeedBrokers(c.BootstrapServers()[:2]...), kgo.ProducerBatchCompression(kgo.NoCompression()))
	for name, settings := range topics {
		proc.AwaitKctl(t, c, "done", append([]string{"topic", "create", name}, settings...)...)
		e2ekit.Produce(t, cl, name, 0, 1, 100)
	}
	away := c.Broker(3)
	away.Signal(syscall.SIGSTOP)
	c.Broker(1).Await("go on without broker 3", func() bool {
		return c.Broker(1).Metric("karst_partitions_under_replicated") >= float64(len(topics))
	})
	for name := range topics {
		e2ekit.Produce(t, cl, name, 1, 40, 100_000)
	}
	for name := range topics {
		for _, b := range c.Brokers[:2] {
			testkit.Eventually(t, "retention passes broker 3 in "+name, func() bool {
				_, err := os.Stat(filepath.Join(b.Data, "log", name+"-0", "00000000000000000000.log"))
				return os.IsNotExist(err)
			})
		}
	}
	away.Signal(syscall.SIGCONT)
	c.AwaitHealth()
	if n := away.Metric("karst_replica_committed_truncations_total"); n != 0 {
		t.Errorf("%v truncations of committed records", n)
	}
}
