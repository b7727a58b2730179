package process

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func healthyThree(t *testing.T) *proc.Cluster {
	t.Helper()
	c := proc.NewCluster(t, 3)
	c.Start()
	c.AwaitHealth()
	return c
}

// The broker is suspended, so that its ports still accept connections.
func TestDoctorReportsTheDeadBroker(t *testing.T) {
	testkit.Slow(t)
	c := healthyThree(t)
	c.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	c.MustKctl("topic", "create", "single", "-p", "3", "-r", "1")
	c.Broker(2).Signal(syscall.SIGSTOP)
	health := proc.AwaitKctl(t, c, "leader election for 1 partition is waiting for broker 2", "cluster", "health")
	e2ekit.RequireText(t, health, "--give-up")
	for _, id := range []int{1, 3} { // health has the controller's view, but doctor takes the partitions from any broker
		awaitMetadata(t, c.Broker(id).Addr, "two brokers", func(m *kmsg.MetadataResponse) bool { return len(m.Brokers) == 2 })
	}

	t.Setenv("COLUMNS", "80")
	doctor, _, code := c.Kctl("doctor")
	e2ekit.RequireText(t, strings.Join(strings.Fields(doctor), " "), "critical broker-down broker 2", "dead for at least",
		"FIX start the broker", "under-replicated broker 2 the broker has 3 replicas out of sync",
		"leader election is waiting for broker 2")
	if code != 10 || strings.Contains(doctor, "too-few-brokers") {
		t.Errorf("status %d:\n%s", code, doctor)
	}
	health, _, _ = c.Kctl("cluster", "health")
	all := doctor + health + proc.AwaitKctl(t, c, "brokers 2/3 alive", "cluster", "status")
	for line := range strings.SplitSeq(all, "\n") {
		if len(line) > 80 {
			t.Errorf("wider than the terminal: %s", line)
		}
	}
}

func TestBrokerToleratesAnotherClusterAtItsJoinAddress(t *testing.T) {
	t.Parallel()
	c, outsider := proc.NewCluster(t, 1), proc.New(t, proc.Options{Clustered: true, Flags: []string{"--bootstrap"}})
	outsider.Start() // it must have a cluster of its own before the two meet
	outsider.Stop()
	b := c.Broker(1)
	b.SetFlags("--bootstrap", "--join", outsider.Gossip)
	b.Start()
	outsider.Start()
	b.Await("report the stranger", func() bool {
		out, _, _ := c.Kctl("doctor", "--only", "foreign-cluster")
		return strings.Contains(out, outsider.Gossip)
	})
	c.MustKctl("topic", "create", "t")
	b.Stop()
}

func TestDecommissionIsCompletedOrChangesNothing(t *testing.T) {
	testkit.SlowParallel(t)
	c := healthyThree(t)
	wantRejected := func(id int, cause string) {
		t.Helper()
		for _, flag := range []string{"--dry-run", "--yes"} {
			_, printedText, code := c.Kctl("cluster", "decommission", strconv.Itoa(id), flag)
			if code == 0 || !strings.Contains(strings.Join(strings.Fields(printedText), " "), cause) {
				t.Errorf("%s: status %d, %s", flag, code, printedText)
			}
		}
		if out := c.MustKctl("cluster", "status"); strings.Contains(out, "draining") {
			t.Fatalf("after the refusal:\n%s", out)
		}
	}
	c.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	wantRejected(3, "no other broker is available for the replica on broker 3")
	c.MustKctl("topic", "delete", "t", "--yes")

	c.MustKctl("topic", "create", "u", "-p", "3", "-r", "1")
	id := controller(t, c)
	e2ekit.RequireText(t, c.MustKctl("cluster", "decommission", strconv.Itoa(id), "--yes"),
		fmt.Sprintf("broker %d was removed from the cluster", id))
	adm := kadm.NewClient(e2ekit.Client(t, c.Broker(id%3+1).Addr))
	testkit.Eventually(t, "clients see two brokers", func() bool {
		brokers, err := adm.ListBrokers(e2ekit.Within(t))
		return err == nil && len(brokers) == 2
	})

	testkit.Eventually(t, "one voter is left", func() bool { return voters(t, c) == 1 })
	wantRejected(controller(t, c), "the only voter")
}

func TestVoterThatTheMajorityNeedsIsNotRemoved(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	c.Start()
	c.AwaitHealth()
	dead := controller(t, c)%3 + 1
	needed := strconv.Itoa(dead%3 + 1)
	c.Broker(dead).Stop()
	_, printedText, _ := c.Kctl("cluster", "decommission", needed, "--yes")
	e2ekit.RequireText(t, printedText, "only 1 of the 2 remaining voters")
	c.Broker(dead).Start()
	c.AwaitHealth()
	e2ekit.RequireText(t, c.MustKctl("cluster", "decommission", needed, "--yes"), "was removed from the cluster")
}

func TestDoctorReportsAFullDirectory(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.Broker(1).SetFlags("--bootstrap")
	c.Start()
	c.MustKctl("config", "set", "broker", "1", "karst.disk.reserve=1000000000000000000")
	e2ekit.RequireText(t, proc.AwaitKctl(t, c, "critical", "doctor", "--only", "dir-full"), c.Broker(1).Data)
	e2ekit.RequireText(t, c.MustKctl("cluster", "status"), " is full: ")
}
