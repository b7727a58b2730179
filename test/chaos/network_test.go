//go:build ostest

package chaos

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

func run(m *testing.M) int { return network.Main(m, 5) }

// startNetworkedCluster starts a cluster in which each broker has its own network namespace.
func startNetworkedCluster(t *testing.T, n int, settings ...string) *proc.Cluster {
	t.Helper()
	c := proc.NewClusterOf(t, n, network.BrokerOptionsForHost)
	for _, b := range c.Brokers {
		b.AddSettings(settings...)
	}
	t.Cleanup(func() { network.Heal(t) })
	c.ExpectNoLoss()
	c.Start()
	c.AwaitHealth()
	return c
}

// nemesis injects random, temporary faults into a healthy cluster.
type nemesis struct {
	t   *testing.T
	c   *proc.Cluster
	l   *load
	rng *rand.Rand
}

func (n *nemesis) randomBroker() int { return 1 + n.rng.IntN(len(n.c.Brokers)) }

func (n *nemesis) others(id int) (out []int) {
	for i := range n.c.Brokers {
		if i+1 != id {
			out = append(out, i+1)
		}
	}
	return out
}

// inject begins a fault. It returns the fault's description, and a function that ends it.
func (n *nemesis) inject() (string, func()) {
	id := n.randomBroker()
	if n.rng.IntN(2) == 0 {
		id = leaderOf(n.t, n.l, n.rng.Int32N(n.l.partitions))
	}
	b := n.c.Broker(id)
	heal := func() { network.Heal(n.t) }
	switch n.rng.IntN(8) {
	case 0:
		b.Kill()
		return fmt.Sprintf("kill %d", id), func() { b.Start() }
	case 1:
		for _, b := range n.c.Brokers {
			b.Kill()
		}
		return "kill all", n.c.Start
	case 2:
		b.Signal(syscall.SIGSTOP)
		return fmt.Sprintf("stop %d", id), func() { b.Signal(syscall.SIGCONT) }
	case 3:
		network.Partition(n.t, []int{id}, n.others(id))
		return fmt.Sprintf("isolate %d from brokers", id), heal
	case 4:
		network.Partition(n.t, []int{id}, n.others(id))
		network.IsolateFromClients(n.t, id)
		return fmt.Sprintf("isolate %d", id), heal
	case 5:
		to := n.others(id)[n.rng.IntN(len(n.c.Brokers)-1)]
		network.CutOneWay(n.t, id, to)
		return fmt.Sprintf("cut %d to %d, one way", id, to), heal
	case 6:
		k := len(n.c.Brokers) / 2
		all := n.rng.Perm(len(n.c.Brokers))
		var left, right []int
		for i, x := range all {
			if i < k {
				left = append(left, x+1)
			} else {
				right = append(right, x+1)
			}
		}
		network.Partition(n.t, left, right)
		return fmt.Sprintf("halves %v and %v", left, right), heal
	default:
		b.Stop()
		return fmt.Sprintf("stop %d cleanly", id), func() { b.Start() }
	}
}

var duration = flag.Duration("duration", 20*time.Second, "how long TestOSFiveBrokersSurviveRandomFaults goes on")

// TestOSFiveBrokersSurviveRandomFaults covers what the soak test does not: a heavy load, and a
// quorum of five that a network partition splits in two.
func TestOSFiveBrokersSurviveRandomFaults(t *testing.T) {
	testkit.NeedsRoot(t)
	c := startNetworkedCluster(t, 5)
	l := newLoad(t, c.BootstrapServers(), 6)
	l.createTopic(3)
	c.AwaitHealth()
	l.start(loadOptions{Producers: 3, Consumers: 2, Interval: time.Millisecond})
	n := &nemesis{t, c, l, rand.New(rand.NewPCG(scheduleSeed(t), 1))}
	var faults []check.FaultPeriod
	for end := time.Now().Add(*duration); time.Now().Before(end); {
		runWithoutFaults()
		from := l.Now()
		what, over := n.inject()
		t.Logf("%8.3f %s", from.Seconds(), what)
		time.Sleep(time.Duration(500+n.rng.IntN(4500)) * time.Millisecond) // the length of the fault
		over()
		faults = append(faults, check.FaultPeriod{What: what, From: from, To: l.Now()})
	}
	c.AwaitHealth()
	runWithoutFaults()
	l.Stop()
	checkHistory(t, l.HistoryWithFinalLogs(), faults)
	compareReplicas(t, c.Brokers)
}

// TestOSIsolatedLeaderIsReplaced measures how long producers stall when a leader is isolated from
// all brokers and clients.
func TestOSIsolatedLeaderIsReplaced(t *testing.T) {
	testkit.NeedsRoot(t)
	c := startNetworkedCluster(t, 3)
	l := newLoad(t, c.BootstrapServers(), 6)
	l.Options = retryOptions(shortTimeout)
	l.createTopic(3)
	c.AwaitHealth()
	l.start(loadOptions{Producers: 2, Consumers: 1, Interval: time.Millisecond})
	w := &timeline{t: t, c: c, l: l}
	var faults []check.FaultPeriod
	var victims []int32
	for round := range *rounds {
		runWithoutFaults()
		p := int32(round) % l.partitions
		id := leaderOf(t, l, p)
		w.begin(id)
		from := l.Now()
		network.Partition(t, []int{id}, (&nemesis{c: c}).others(id))
		network.IsolateFromClients(t, id)
		time.Sleep(6 * time.Second) // the length of the fault
		network.Heal(t)
		w.end(p)
		faults, victims = append(faults, check.FaultPeriod{What: "cut", From: from, To: l.Now()}), append(victims, p)
		c.AwaitHealth()
	}
	l.Stop()
	w.logSummary()
	reportFailovers(t, l, "a leader cut off", faults, victims)
	compareReplicas(t, c.Brokers)
}

// partitionDuration is for manual runs. After a partition of 2 minutes, gossip has long since
// removed the dead members.
var partitionDuration = flag.Duration("partition-time", 6*time.Second,
	"how long TestOSClusterRecoversFromNetworkPartition partitions the network")

// TestOSClusterRecoversFromNetworkPartition isolates one broker from the others, while clients can
// reach all of them. kctl must report the majority's view of that broker. When the network heals,
// all members must see each other again.
func TestOSClusterRecoversFromNetworkPartition(t *testing.T) {
	testkit.NeedsRoot(t)
	c := startNetworkedCluster(t, 3)
	l := newLoad(t, c.BootstrapServers(), 6)
	l.createTopic(3)
	c.AwaitHealth()
	l.start(loadOptions{Producers: 2, Consumers: 1, Interval: time.Millisecond})
	runWithoutFaults()
	from, id := l.Now(), leaderOf(t, l, 0)
	network.Partition(t, []int{id}, (&nemesis{c: c}).others(id))
	for began := time.Now(); !strings.Contains(c.MustKctl("cluster", "status"), "brokers 2/3 alive"); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatalf("broker %d is cut off, and kctl says: %s", id, c.MustKctl("cluster", "status"))
		}
	}
	t.Logf("broker %d was cut off: told after %s", id, (l.Now() - from).Round(time.Millisecond))
	out, output, code := c.Kctl("cluster", "health")
	if want := fmt.Sprintf("broker %d ", id); code != 10 || !strings.Contains(out+output, want) {
		t.Errorf("cluster health: status %d, %s%s", code, out, output)
	}
	time.Sleep(max(0, *partitionDuration-(l.Now()-from))) // the length of the fault
	network.Heal(t)
	c.AwaitHealth()
	for _, b := range c.Brokers {
		b.Await("see the others by gossip", func() bool { return b.Metric("karst_gossip_members") == 2 })
	}
	l.Stop()
	reportFailovers(t, l, "a cut that heals", []check.FaultPeriod{{What: "cut", From: from, To: l.Now()}}, []int32{anyPartition})
	compareReplicas(t, c.Brokers)
}
