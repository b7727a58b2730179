package process

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// rounds makes the cluster tests run longer; see make test-cluster.
var rounds = flag.Int("rounds", 0, "rounds of the tests that repeat something; 0: few")

func repeats(few int) int {
	if *rounds > 0 {
		return *rounds
	}
	return few
}

// status is the part of the output of kctl cluster status that the tests use.
type status struct {
	ID      int    `json:"id"`
	State   string `json:"state"`
	Voter   string `json:"voter"`
	Leaders int    `json:"leaders"`
	Address string `json:"address"`
}

func statusOf(t *testing.T, c *proc.Cluster) []status {
	t.Helper()
	var out []status
	if err := json.Unmarshal([]byte(c.MustKctl("cluster", "status", "-o", "json")), &out); err != nil {
		t.Fatal(err)
	}
	return out
}

// controller is the id of the broker that leads the metadata log.
func controller(t *testing.T, c *proc.Cluster) int {
	t.Helper()
	id := 0
	testkit.Eventually(t, "there is a controller", func() bool {
		for _, s := range statusOf(t, c) {
			if s.Voter == "leader" && s.State == "alive" {
				id = s.ID
				return true
			}
		}
		return false
	})
	return id
}

// leaderOf is the leader of partition 0 of a topic.
func leaderOf(t *testing.T, c *proc.Cluster, topic string) int {
	t.Helper()
	id := -1
	testkit.Eventually(t, topic+" has a leader", func() bool {
		var out []struct {
			Leader int `json:"leader"`
		}
		text, _, code := c.Kctl("partition", "list", topic, "-o", "json")
		if code != 0 || json.Unmarshal([]byte(text), &out) != nil || len(out) == 0 {
			return false
		}
		id = out[0].Leader
		return id >= 0
	})
	return id
}

// voters returns the number of voters in the metadata quorum.
func voters(t *testing.T, c *proc.Cluster) int {
	t.Helper()
	n := 0
	for _, s := range statusOf(t, c) {
		if s.Voter == "leader" || s.Voter == "voter" {
			n++
		}
	}
	return n
}

func clusterIDs(t *testing.T, c *proc.Cluster) map[string]bool {
	t.Helper()
	ids := map[string]bool{}
	for _, b := range c.Brokers {
		_, after, ok := strings.Cut(b.Log()[strings.LastIndex(b.Log(), "  cluster ")+1:], "cluster ")
		if ok {
			ids[strings.Fields(after)[0]] = true
		}
	}
	return ids
}

func TestBootstrapAndJoin(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	first := c.Broker(1)
	first.SetFlags("--bootstrap")
	first.Start()
	c.AddBroker(0)
	c.Start()
	c.AwaitHealth()
	e2ekit.RequireText(t, c.MustKctl("cluster", "status"), "brokers 2/2 alive", "a two-broker cluster has only one voter")
	c.AddBroker(0)
	c.Start()
	testkit.Eventually(t, "there are three voters", func() bool { return voters(t, c) == 3 })
	if ids := clusterIDs(t, c); len(ids) != 1 {
		t.Errorf("clusters: %v", ids)
	}
	// A topic now gets three replicas by default, and any broker accepts a change.
	c.MustKctl("topic", "create", "t")
	e2ekit.RequireText(t, c.MustKctl("topic", "describe", "t"), "rf 3")
	c.MustKctl("config", "set", "topic", "t", "retention.ms=1d")
	// The brokers find each other again, whichever starts first and whatever their flags are.
	for _, b := range c.Brokers {
		b.Stop()
	}
	first.SetFlags()
	c.Start()
	c.AwaitHealth()
	e2ekit.RequireText(t, c.MustKctl("cluster", "status"), "brokers 3/3 alive")
}

// TestOneClusterFormsDespiteKillsDuringBootstrap kills brokers while they form a cluster.
func TestOneClusterFormsDespiteKillsDuringBootstrap(t *testing.T) {
	testkit.SlowParallel(t)
	for round := range repeats(3) {
		t.Run(strconv.Itoa(round), func(t *testing.T) {
			n := []int{3, 3, 5}[round%3]
			c := proc.NewCluster(t, n)
			if round%2 == 1 { // no broker is given an id
				for _, b := range c.Brokers {
					b.SetFlags("--bootstrap-expect", strconv.Itoa(n), "--join", c.GossipSeeds())
				}
			}
			for range 4 * n {
				b := c.Brokers[rand.IntN(n)]
				if b.Running() {
					b.Kill()
				} else {
					b.StartWithoutWaiting()
				}
				time.Sleep(time.Duration(rand.IntN(150)) * time.Millisecond) // varies the step at which they are killed
			}
			c.Start()
			c.AwaitHealth()
			e2ekit.RequireText(t, c.MustKctl("cluster", "status"), fmt.Sprintf("brokers %d/%d alive", n, n))
			if ids := clusterIDs(t, c); len(ids) != 1 {
				t.Errorf("clusters: %v", ids)
			}
		})
	}
}

// started returns a running cluster with a topic that has a replica on each broker, and a load on
// that topic.
func started(t *testing.T, n int, settings ...string) (*proc.Cluster, *workload.Load) {
	t.Helper()
	c := proc.NewCluster(t, n, settings...)
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	d := e2ekit.Drive(t, c, "t", 3, 500)
	d.AwaitAcks(200)
	return c, d
}

// TestKillOfEveryRole kills the leader of a partition, the controller and a broker that is neither, under load.
func TestKillOfEveryRole(t *testing.T) {
	testkit.SlowParallel(t)
	c, d := started(t, 3)
	roles := map[string]func() int{
		"leader":     func() int { return leaderOf(t, c, "t") },
		"controller": func() int { return controller(t, c) },
		"follower": func() int {
			id := 1
			for lead, control := leaderOf(t, c, "t"), controller(t, c); id == lead || id == control; { // query both together
				id++
			}
			return id
		},
	}
	for range repeats(1) {
		for _, role := range []string{"leader", "controller", "follower"} {
			victim := c.Broker(roles[role]())
			d.LongestStall()
			victim.Kill()
			d.AwaitAcks(300)
			t.Logf("kill -9 of the %s: longest time without an acknowledgement %s", role, d.LongestStall())
			victim.Start()
			c.AwaitHealth()
		}
	}
	d.RequireNoErrors()
	d.Verify(c.BootstrapServers()[0])
}

// TestStoppedBrokerIsReplaced suspends the leader's process, which keeps its connections open, for
// longer than the cluster's failure timeout.
func TestStoppedBrokerIsReplaced(t *testing.T) {
	testkit.SlowParallel(t)
	c, d := started(t, 3)
	for range repeats(1) {
		id := leaderOf(t, c, "t")
		victim := c.Broker(id)
		victim.Signal(syscall.SIGSTOP)
		testkit.Eventually(t, "another broker leads", func() bool {
			now := leaderOf(t, c, "t")
			return now >= 0 && now != id
		})
		d.AwaitAcks(300)
		t.Logf("SIGSTOP of the leader: longest time without an acknowledgement %s", d.LongestStall())
		victim.Signal(syscall.SIGCONT)
		c.AwaitHealth()
	}
	d.RequireNoErrors()
	d.Verify(c.BootstrapServers()[0])
}

// TestRollingRestartShowsNoErrors stops and starts each broker in turn under load.
func TestRollingRestartShowsNoErrors(t *testing.T) {
	testkit.SlowParallel(t)
	c, d := started(t, 3)
	d.LongestStall()
	for range repeats(1) {
		for _, b := range c.Brokers {
			took := b.Stop()
			b.Start()
			c.AwaitHealth()
			t.Logf("stop took %s; longest time without an acknowledgement %s", took.Round(time.Millisecond), d.LongestStall())
		}
	}
	d.RequireNoErrors()
	d.Verify(c.BootstrapServers()[0])
}

// TestBrokersRejoinAtNewAddresses restarts brokers at new addresses, as happens with containers:
// first one, then all of them.
func TestBrokersRejoinAtNewAddresses(t *testing.T) {
	testkit.SlowParallel(t)
	c, d := started(t, 3)
	b := c.Broker(2)
	b.Kill()
	b.AllocateAddrs()
	b.Start()
	c.AwaitHealth()
	d.AwaitAcks(100)
	d.Verify(c.BootstrapServers()[0])
	for _, b := range c.Brokers {
		b.Kill()
		b.AllocateAddrs()
	}
	for i, b := range c.Brokers { // host names that are resolved again would work too
		b.SetFlags("--id", strconv.Itoa(i+1), "--bootstrap-expect", "3", "--join", c.GossipSeeds())
	}
	c.Start()
	c.AwaitHealth()
	d.Verify(c.BootstrapServers()[0])
}

// TestBrokerWithALostDiskRejoinsEmpty restarts a broker with an empty disk under its old id.
func TestBrokerWithALostDiskRejoinsEmpty(t *testing.T) {
	testkit.SlowParallel(t)
	c, d := started(t, 3)
	b := c.Broker(3)
	b.Kill()
	if err := os.RemoveAll(b.Data); err != nil {
		t.Fatal(err)
	}
	b.SetFlags("--id", "3", "--join", c.GossipSeeds())
	b.Start()
	c.AwaitHealth()
	d.AwaitAcks(100)
	// Once the other brokers are gone, only the records that it has replicated remain.
	testkit.Eventually(t, "it leads again or is in sync", func() bool { return !strings.Contains(c.MustKctl("topic", "describe", "t"), "under-replicated") })
	d.Verify(b.Addr)
	e2ekit.RequireText(t, c.MustKctl("cluster", "raft", "list"), "voter", "leader")
}

// A copy of a broker's data cannot join while the original runs.
func TestStartupErrorsExplainWhatToDo(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.Broker(1).SetFlags("--bootstrap")
	c.Broker(1).Start()
	other := proc.NewCluster(t, 1)
	other.Broker(1).SetFlags("--bootstrap")
	other.Broker(1).Start()

	twin := proc.New(t, proc.Options{Clustered: true, Flags: []string{"--id", "1", "--join", c.GossipSeeds()}})
	e2ekit.RequireText(t, twin.ExpectStartFailure(), "broker 1 at "+c.Broker(1).Cluster+" is alive", "a different --id")

	another := proc.New(t, proc.Options{Clustered: true, Flags: []string{"--bootstrap", "--join", c.GossipSeeds()}})
	e2ekit.RequireText(t, another.ExpectStartFailure(), "already exists", "omit --bootstrap")

	second := c.AddBroker(0)
	second.Start()
	second.Stop()
	second.SetFlags("--join", other.GossipSeeds())
	second.Start() // it has registered, so it keeps its own cluster
	second.Await("warn of the stranger", func() bool { return strings.Contains(second.Log(), "--cluster-name") })
	second.Stop()
	second.SetFlags("--id", "7", "--join", c.GossipSeeds())
	e2ekit.RequireText(t, second.ExpectStartFailure(), "belongs to broker 2, but this broker was started with --id 7")

	data := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(data, os.DirFS(second.Data)); err != nil {
		t.Fatal(err)
	}
	second.SetFlags()
	second.Start()
	for _, seeds := range []string{c.GossipSeeds(), second.Gossip} {
		copied := proc.New(t, proc.Options{Clustered: true, Data: data, Flags: []string{"--join", seeds}})
		e2ekit.RequireText(t, copied.ExpectStartFailure(), "broker 2 at "+second.Cluster+" is alive", "copy")
	}
	c.AwaitHealth()
}

// TestSingleBrokerGrowsIntoACluster adds two brokers to one that already has data.
func TestSingleBrokerGrowsIntoACluster(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	alone := proc.New(t, proc.Options{Data: c.Broker(1).Data})
	alone.Start()
	cl := e2ekit.Client(t, alone.Addr)
	e2ekit.Create(t, cl, "t", 1)
	e2ekit.Produce(t, cl, "t", 0, 100, 10)
	alone.Stop()

	c.Broker(1).SetFlags("--bootstrap")
	c.Broker(1).Start()
	c.AddBroker(0)
	c.AddBroker(0)
	c.Start()
	c.AwaitHealth()
	c.MustKctl("partition", "reassign", "t", "-r", "3", "--yes")
	testkit.Eventually(t, "three replicas are in sync", func() bool {
		return strings.Contains(c.MustKctl("topic", "describe", "t"), "rf 3") && !strings.Contains(c.MustKctl("topic", "describe", "t"), "under-replicated")
	})
	testkit.Eventually(t, "there are three voters", func() bool { return voters(t, c) == 3 }) // the others can do without the first one
	c.Broker(1).Kill()
	e2ekit.RequireNumbers(t, readPartition(t, c.Broker(2).Addr, "t", 0), 100)
}

// TestLostQuorumIsRecovered recovers the cluster from the data of one broker out of three.
func TestLostQuorumIsRecovered(t *testing.T) {
	testkit.SlowParallel(t)
	c, d := started(t, 3)
	d.Verify(c.BootstrapServers()[0])
	survivor := c.Broker(3)
	for _, b := range c.Brokers {
		b.Kill()
	}
	for _, b := range c.Brokers[:2] {
		if err := os.RemoveAll(b.Data); err != nil {
			t.Fatal(err)
		}
	}
	_, printedText, code := c.Kctl("cluster", "recover", "--data", survivor.Data)
	if code == 0 {
		t.Errorf("recovered without a yes: %s", printedText)
	}
	e2ekit.RequireText(t, c.MustKctl("cluster", "recover", "--data", survivor.Data, "--dry-run"), "discarded", "broker 1", "broker 2")
	c.MustKctl("cluster", "recover", "--data", survivor.Data, "--yes")
	survivor.Start()
	for _, b := range c.Brokers[:2] {
		b.SetFlags("--id", strconv.Itoa(1+indexOf(c, b)), "--join", survivor.Gossip)
	}
	c.Start()
	c.AwaitHealth()
	d.Verify(survivor.Addr)
}

func indexOf(c *proc.Cluster, b *proc.Broker) int {
	for i := range c.Brokers {
		if c.Brokers[i] == b {
			return i
		}
	}
	return -1
}

// A decommissioned broker's replicas are reassigned, it is removed from the cluster, and its
// process exits.
func TestDecommissionedBrokerHasNoReplicasAndExits(t *testing.T) {
	testkit.SlowParallel(t)
	c, d := started(t, 3)
	fourth := c.AddBroker(0)
	fourth.Start()
	c.AwaitHealth()
	c.MustKctl("broker", "drain", "2")
	c.MustKctl("cluster", "decommission", "2", "--yes")
	d.AwaitAcks(200)
	e2ekit.RequireText(t, c.MustKctl("cluster", "status"), "brokers 3/3 alive")
	select {
	case <-c.Broker(2).Exited():
	case <-time.After(time.Minute):
		t.Error("the broker's process goes on")
	}
	d.RequireNoErrors()
	d.Verify(fourth.Addr)
	if _, err := os.Stat(filepath.Join(fourth.Data, "log", "t-0")); err != nil {
		t.Error(err)
	}
}
