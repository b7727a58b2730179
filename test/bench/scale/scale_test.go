//go:build virtualclock && unix

package scale

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/testcluster"
)

var (
	sizes    = flag.String("brokers", "12,48,99", "the cluster sizes, at most 99")
	idleOnly = flag.Bool("idle-only", false, "measure only the idle cluster without partitions")
)

const (
	racks               = 3
	partitionsPerBroker = 10
	maxIdleTraffic      = 10e6 // bytes per second, of all brokers together
	// settleTime is long enough for failure detection, or for a restarted broker to rejoin the ISRs.
	settleTime = 6 * time.Second
	// window is the duration of each measurement. Some background work runs once a minute.
	window = time.Minute
)

// commonSettings are five of the defaults that brokers compare with each other.
var commonSettings = testcluster.WithSettings("default.replication.factor=3", "min.insync.replicas=2", "log.retention.hours=168",
	"auto.create.topics.enable=false", "num.partitions=6")

func inRack(b *testcluster.Broker) {
	b.Settings = append(b.Settings, fmt.Sprint("broker.rack=", b.ID%racks))
}

func TestPerBrokerCostByClusterSize(t *testing.T) {
	for size := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(size)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(size, func(t *testing.T) { testcluster.RunOnVirtualClock(t, func(t *testing.T) { measureCluster(t, n) }) })
	}
}

func measureCluster(t *testing.T, n int) {
	c := cluster{testcluster.Start(t, n, commonSettings, inRack)}
	t.Cleanup(func() { c.Kill(c.running()...) }) // much faster than a clean shutdown of each broker
	if traffic := c.measure("idle, no partitions", func() {}); traffic > maxIdleTraffic {
		t.Errorf("the idle traffic exceeds %.0f MB/s", maxIdleTraffic/1e6)
	}
	if *idleOnly {
		return
	}
	c.CreateTopic("events", int32(n*partitionsPerBroker))
	c.measure("idle, with partitions", func() {})

	// Broker 1 bootstrapped the cluster and is its controller. These steps leave it running.
	last := c.Brokers[n-racks:]
	c.measure("broker failure", func() { c.failAndRecover(last[0]) })
	c.measure("restart of 3 brokers", func() {
		for _, b := range last {
			b.Restart()
			time.Sleep(settleTime)
		}
	})
	rack := slices.DeleteFunc(slices.Clone(c.Brokers), func(b *testcluster.Broker) bool { return b.ID%racks != 0 })
	c.measure("rack failure", func() { c.failAndRecover(rack...) })
}

type cluster struct{ testcluster.Cluster }

func (c *cluster) running() []*testcluster.Broker {
	return slices.DeleteFunc(slices.Clone(c.Brokers), func(b *testcluster.Broker) bool { return !b.Running() })
}

func (c *cluster) failAndRecover(brokers ...*testcluster.Broker) {
	c.Kill(brokers...)
	time.Sleep(settleTime)
	c.StartBrokers(brokers...)
}

// usage returns the bytes that the brokers have sent to each other, and the CPU time of the process,
// which includes the simulated network and disks.
func (c *cluster) usage() (bytes int64, cpu time.Duration) {
	var usage syscall.Rusage
	c.Must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	for _, b := range c.Brokers {
		bytes += b.BytesSent()
	}
	return bytes, time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// measure logs the cost of a window that begins with a step, and returns the traffic in bytes per
// second. The cluster must have recovered afterwards.
func (c *cluster) measure(name string, step func()) (traffic float64) {
	time.Sleep(settleTime)
	start := time.Now()
	bytesBefore, cpuBefore := c.usage()
	step()
	time.Sleep(window - time.Since(start))
	bytes, cpu := c.usage()
	seconds, n := time.Since(start).Seconds(), float64(len(c.Brokers))
	traffic = float64(bytes-bytesBefore) / seconds

	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	c.T.Logf("%-22s %6.2f MB/s in total; per broker %.1f kB/s, %.1f ms/s of CPU time, %.0f MB of heap and disk", name,
		traffic/1e6, traffic/n/1e3, (cpu-cpuBefore).Seconds()/seconds/n*1e3, float64(memory.HeapAlloc)/n/1e6)
	c.AwaitInSync()
	return traffic
}
