package chaos

import (
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
)

// startLoadedCluster starts three brokers, with producers and a consumer.
func startLoadedCluster(t *testing.T, step time.Duration) (*proc.Cluster, *load) {
	t.Helper()
	c := newCluster(t)
	c.Start()
	c.AwaitHealth()
	l := newLoad(t, c.BootstrapServers(), 6)
	l.Options = retryOptions(step)
	l.createTopic(3)
	c.AwaitHealth()
	l.start(loadOptions{Producers: 2, Consumers: 1, Interval: time.Millisecond})
	return c, l
}

// runWithoutFaults lets the load run for a while. It does not wait for any condition.
func runWithoutFaults() { time.Sleep(time.Second) }

// TestKilledLeaderIsReplaced measures how long producers stall when a partition leader is killed.
func TestKilledLeaderIsReplaced(t *testing.T) {
	testkit.Slow(t)
	c, l := startLoadedCluster(t, shortTimeout)
	w := &timeline{t: t, c: c, l: l}
	var faults []check.FaultPeriod
	var victims []int32
	for round := range *rounds {
		runWithoutFaults()
		p := int32(round) % l.partitions
		id := leaderOf(t, l, p)
		w.begin(id)
		from := l.Now()
		c.Broker(id).Kill()
		leaderOf(t, l, p)
		runWithoutFaults()
		w.end(p)
		faults, victims = append(faults, check.FaultPeriod{What: "kill", From: from, To: l.Now()}), append(victims, p)
		c.Broker(id).Start()
		c.AwaitHealth()
	}
	l.Stop()
	w.logSummary()
	reportFailovers(t, l, "kill -9 of a leader", faults, victims)
	compareReplicas(t, c.Brokers)
}

// TestPausedLeaderIsReplaced measures how long producers stall when a leader gets SIGSTOP. The
// leader is resumed afterwards.
func TestPausedLeaderIsReplaced(t *testing.T) {
	testkit.Slow(t)
	c, l := startLoadedCluster(t, shortTimeout)
	w := &timeline{t: t, c: c, l: l}
	var faults []check.FaultPeriod
	var victims []int32
	for round := range *rounds {
		runWithoutFaults()
		p := int32(round) % l.partitions
		id := leaderOf(t, l, p)
		w.begin(id)
		from := l.Now()
		c.Broker(id).Signal(syscall.SIGSTOP)
		time.Sleep(6 * time.Second) // the length of the pause
		c.Broker(id).Signal(syscall.SIGCONT)
		w.end(p)
		faults, victims = append(faults, check.FaultPeriod{What: "stop", From: from, To: l.Now()}), append(victims, p)
		c.AwaitHealth()
	}
	l.Stop()
	w.logSummary()
	reportFailovers(t, l, "SIGSTOP of a leader", faults, victims)
	compareReplicas(t, c.Brokers)
}

// TestRollingRestartCausesNoClientErrors restarts all brokers in turn. No client sees an error, and
// producers stall only briefly.
func TestRollingRestartCausesNoClientErrors(t *testing.T) {
	testkit.Slow(t)
	c, l := startLoadedCluster(t, longTimeout)
	var faults []check.FaultPeriod
	var victims []int32
	for range *rounds {
		for i, b := range c.Brokers {
			runWithoutFaults()
			from := l.Now()
			stopped := b.Stop()
			started := b.Start()
			c.AwaitHealth()
			t.Logf("broker %d stopped in %s, started in %s", i+1, stopped.Round(time.Millisecond), started.Round(time.Millisecond))
			faults, victims = append(faults, check.FaultPeriod{What: "restart", From: from, To: l.Now()}), append(victims, anyPartition)
		}
	}
	l.Stop()
	l.RequireNoErrors()
	reportFailovers(t, l, "rolling restart", faults, victims)
	compareReplicas(t, c.Brokers)
}

// reportFailovers checks the history, and logs the longest stall of the affected partition during
// each fault.
func reportFailovers(t *testing.T, l *load, what string, faults []check.FaultPeriod, victims []int32) {
	t.Helper()
	h := l.HistoryWithFinalLogs()
	checkHistory(t, h, faults)
	var gaps []time.Duration
	for i, f := range faults {
		gaps = append(gaps, longestGap(h, victims[i], f.From, f.To))
		for _, g := range check.AvailabilityGaps(h) {
			if g.From <= f.To && g.To >= f.From && g.Len() > 500*time.Millisecond {
				t.Logf("%s %d: %s waits from %s to %s", f.What, i, g.Partition, (g.From - f.From).Round(time.Millisecond), (g.To - f.From).Round(time.Millisecond))
			}
		}
	}
	logDurations(t, what, gaps)
}
