//go:build compare && linux

package compare

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// These tests measure nothing. They are in this package because they need the simulated volume.

// lastOnVolume starts a cluster with the topic "t", whose last broker has a volume. It uses
// karst.durability=cache, so that producers can build up a backlog.
func lastOnVolume(t *testing.T, brokers int) (*proc.Cluster, *volumes, target) {
	v := &volumes{format: "ext4"}
	c := proc.NewClusterOf(t, brokers, func(id int) proc.Options {
		if id == brokers {
			return proc.Options{Data: v.add(t), Settings: []string{withoutSyncs}}
		}
		return proc.Options{Data: proc.DirInMemory(t), Settings: []string{withoutSyncs}}
	})
	t.Cleanup(func() { v.limit(t, volumeModel{}) })
	c.Start()
	c.AwaitHealth()
	first := target{addr: c.Broker(1).Addr, dirs: make([]string, brokers)}
	first.create(t, "t", 1)
	return c, v, first
}

func TestSlowDiskIsReportedAndAQuotaRelievesIt(t *testing.T) {
	c, v, first := lastOnVolume(t, 1)
	v.limit(t, volumeModel{10e6, 3000, time.Millisecond})
	ctx, stop := context.WithCancel(t.Context())
	write := rateLimitedProducer(zoneLoad{target: first}.producer(t, "t", kgo.MaxBufferedRecords(50)), 20e6, 100_000, 1)
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	writing.Go(func() {
		if _, err := write(ctx); err != nil {
			t.Error(err)
		}
	})
	c.ApplyDoctorFixWith("sync-overdue", func(f proc.Finding) {
		t.Logf("%+v", f)
		if f.Severity != "info" {
			t.Error("a burst causes a warning")
		}
		c.MustKctl("cluster", "health")
		f.Fix = strings.ReplaceAll(f.Fix, "RATE", "2MiB/s")
		c.RunFixCommands(f)
	})
	testkit.Eventually(t, "the disk keeps up", func() bool {
		return c.Broker(1).Metric("karst_storage_sync_overdue_seconds") == 0
	})
}

func TestSlowDiskImpairsABrokerButCatchingUpDoesNot(t *testing.T) {
	c, v, first := lastOnVolume(t, 3)
	c.Broker(3).Stop()
	writeZeros(t, first, "t", 1500e6)
	v.limit(t, volumeModel{20e6, 3000, time.Millisecond})
	before, _ := v.traffic(t)
	c.Broker(3).Start()
	blamed := func() bool { return strings.Contains(c.MustKctl("broker", "list"), "slow-disk") }
	await(t, "the backlog is on the disk", func() bool {
		time.Sleep(2 * time.Second)
		if blamed() {
			t.Fatal("the broker is blamed for its disk while it catches up")
		}
		found, _, _ := c.Findings("sync-overdue")
		if len(found) > 0 && !strings.Contains(found[0].Evidence, "while catching up") {
			t.Fatalf("the backlog is not named: %+v", found)
		}
		written, _ := v.traffic(t)
		return written-before >= 1500e6
	})
	c.AwaitHealth()
	v.limit(t, volumeModel{20e6, 3000, 300 * time.Millisecond})
	testkit.AwaitCostly(t, func() error { return testkit.ErrorUnless(blamed(), "the slow disk is not found") })
}
