package proc

import (
	"bytes"
	"cmp"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
)

// Cluster is a set of broker processes that form one cluster.
type Cluster struct {
	Brokers []*Broker
	t       testing.TB
	kctl    string // the binary that runs commands; empty: this build
}

// NewCluster creates n brokers with the ids 1 to n, which form a cluster when they are started.
// Each broker gets the settings.
func NewCluster(t testing.TB, n int, settings ...string) *Cluster {
	t.Helper()
	return NewClusterOf(t, n, func(int) Options { return Options{Settings: settings} })
}

// NewClusterOf is NewCluster with separate options for each broker.
func NewClusterOf(t testing.TB, n int, options func(id int) Options) *Cluster {
	t.Helper()
	c := &Cluster{t: t}
	for i := range n {
		o := options(i + 1)
		o.Clustered = true
		c.Brokers = append(c.Brokers, New(t, o))
	}
	for i, b := range c.Brokers {
		b.SetFlags("--id", strconv.Itoa(i+1), "--bootstrap-expect", strconv.Itoa(n), "--join", c.GossipSeeds())
	}
	return c
}

// GossipSeeds returns the gossip addresses in the format of --join.
func (c *Cluster) GossipSeeds() string {
	var seeds []string
	for _, b := range c.Brokers {
		seeds = append(seeds, b.Gossip)
	}
	return strings.Join(seeds, ",")
}

// BootstrapServers returns the bootstrap servers for clients.
func (c *Cluster) BootstrapServers() []string {
	var addrs []string
	for _, b := range c.Brokers {
		addrs = append(addrs, b.Addr)
	}
	return addrs
}

// AddBroker creates one more broker, which joins the existing ones when it is started. With id 0,
// the cluster assigns the id.
func (c *Cluster) AddBroker(id int, settings ...string) *Broker {
	c.t.Helper()
	b := New(c.t, Options{Clustered: true, Settings: settings})
	flags := []string{"--join", c.GossipSeeds()}
	if id > 0 {
		flags = append(flags, "--id", strconv.Itoa(id))
	}
	b.SetFlags(flags...)
	c.Brokers = append(c.Brokers, b)
	return b
}

// Start starts all stopped brokers concurrently, and waits until each serves clients.
func (c *Cluster) Start() {
	c.t.Helper()
	var started []*Broker
	for _, b := range c.Brokers {
		if !b.Running() {
			b.StartWithoutWaiting()
			started = append(started, b)
		}
	}
	for _, b := range started {
		b.Await("serve clients", b.ReportedReady)
	}
}

// Stop shuts all running brokers down at the same time, and waits until they have exited.
func (c *Cluster) Stop() {
	c.t.Helper()
	var stopping sync.WaitGroup
	for _, b := range c.Brokers {
		if b.Running() {
			stopping.Go(func() { b.Stop() })
		}
	}
	stopping.Wait()
}

// Kill kills all brokers with SIGKILL.
func (c *Cluster) Kill() {
	for _, b := range c.Brokers {
		b.Kill()
	}
}

// Broker returns the broker with the given id.
func (c *Cluster) Broker(id int) *Broker { return c.Brokers[id-1] }

// Kctl runs a command of kctl against the cluster and returns what it wrote and its exit status.
func (c *Cluster) Kctl(args ...string) (stdout, stderr string, status int) {
	c.t.Helper()
	cmd := exec.Command(cmp.Or(c.kctl, Binary(c.t)), args...)
	cmd.Env = append(cmd.Environ(), "KCTL_BOOTSTRAP_SERVER="+strings.Join(c.BootstrapServers(), ","))
	var out, output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &output
	err := cmd.Run()
	if _, failed := err.(*exec.ExitError); err != nil && !failed { //nolint:errorlint // as os/exec documents it
		c.t.Fatal(err)
	}
	return out.String(), output.String(), cmd.ProcessState.ExitCode()
}

// MustKctl is Kctl that fails the test unless it succeeds.
func (c *Cluster) MustKctl(args ...string) string {
	c.t.Helper()
	out, output, status := c.Kctl(args...)
	if status != 0 {
		c.t.Fatalf("kctl %s: status %d\n%s%s", strings.Join(args, " "), status, out, output)
	}
	return out
}

// AwaitHealth waits until kctl reports that the cluster is healthy, with as many live brokers as
// there are running processes.
func (c *Cluster) AwaitHealth() {
	c.t.Helper()
	running := 0
	for _, b := range c.Brokers {
		if b.Running() {
			running++
		}
	}
	c.MustKctl("cluster", "health", "--wait", "--brokers", strconv.Itoa(running), "--timeout", "60s")
}

// ExpectNoLoss fails the test at its end if a broker has reported that a leader is missing
// committed records. It reads the logs, because a restart resets
// karst_replica_committed_truncations_total.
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

// DescribeQuorum polls a Karst or Kafka cluster until it has a controller, and returns the
// controller and the voters.
func DescribeQuorum(t testing.TB, ask func(kmsg.Request) (kmsg.Response, error)) (controller int, voters []int) {
	t.Helper()
	var q kmsg.DescribeQuorumResponseTopicPartition
	testkit.AwaitCostly(t, func() error {
		resp, err := ask(&kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{{
			Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1),
		}}})
		if err != nil {
			return err
		}
		for _, topic := range resp.(*kmsg.DescribeQuorumResponse).Topics {
			q = topic.Partitions[0]
		}
		return testkit.ErrorUnless(q.ErrorCode == 0 && q.LeaderID > 0, "there is no controller: %+v", resp)
	})
	for _, v := range q.CurrentVoters {
		voters = append(voters, int(v.ReplicaID))
	}
	return int(q.LeaderID), voters
}

// AwaitKctl runs a command until its output contains the text, whatever its exit status, and returns that output.
func AwaitKctl(t *testing.T, c *Cluster, text string, args ...string) (out string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("kctl last said:\n%s", out)
		}
	}()
	testkit.Eventually(t, fmt.Sprintf("kctl %v says %q", args, text), func() bool {
		stdout, stderr, _ := c.Kctl(args...)
		out = stdout + strings.Join(strings.Fields(stderr), " ") // errors are wrapped
		return strings.Contains(out, text)
	})
	return out
}
