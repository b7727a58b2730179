//go:build ostest

package chaos

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestOSEveryBrokerReportsBlockedPorts(t *testing.T) {
	c := startNetworkedCluster(t, 3, "karst.console=true")
	c.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	closed, others := c.Broker(3), []int{1, 2}

	network.DropPort(7946).ApplyOneWay(t, others, []int{3})
	if f := c.AwaitFinding("gossip-unreachable"); !strings.Contains(f.Fix, closed.Gossip) {
		t.Errorf("%+v", f)
	}
	network.Heal(t)
	c.AwaitNoFinding("gossip-unreachable")

	network.DropPort(9093).ApplyOneWay(t, others, []int{3})
	if f := c.AwaitFinding("broker-impaired"); f.Subject != "broker 3" || !strings.Contains(f.Fix, closed.Cluster) {
		t.Errorf("%+v", f)
	}
	testkit.Eventually(t, "another broker is the controller, and has the metric", func() bool {
		return strings.Contains(pageOf(t, c.Broker(1), "/metrics")+pageOf(t, c.Broker(2), "/metrics"),
			`karst_cluster_broker_impaired{broker="3",cause="unreachable"} 1`)
	})
	for _, b := range c.Brokers {
		if out := c.MustShell("! kctl cluster health -b " + b.Addr); !strings.Contains(out, "broker-impaired") {
			t.Errorf("%s says: %s", b.Addr, out)
		}
		c.MustShell("kctl broker list 3 -o csv -b " + b.Addr + " | grep ',unreachable$'")
		testkit.Eventually(t, "the console of "+b.Addr+" names the cause", func() bool {
			page := pageOf(t, b, "/")
			return strings.Contains(page, "Broker 3 is impaired") && !strings.Contains(page, "has no controller")
		})
	}
	network.Heal(t)
	c.AwaitNoFinding("broker-impaired")
	c.AwaitHealth()
}

func TestOSUnreachableLeaderIsReplacedDespiteShortLagTime(t *testing.T) {
	c := startNetworkedCluster(t, 3, "replica.lag.time.max.ms=1000")
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.BootstrapServers()...), kgo.DefaultProduceTopic("t"))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	// When no broker can reach the controller, only the controller itself can still change an ISR.
	closed, _ := proc.DescribeQuorum(t, func(q kmsg.Request) (kmsg.Response, error) { return cl.Request(t.Context(), q) })
	one, other := closed%3+1, (closed+1)%3+1
	c.MustKctl("topic", "create", "t", "--assignments", fmt.Sprintf("0:%d,%d,%d", closed, one, other),
		"-c", "min.insync.replicas=1")
	if err := cl.ProduceSync(t.Context(), kgo.StringRecord("a")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	writer.Go(func() {
		for ctx.Err() == nil {
			cl.ProduceSync(ctx, kgo.StringRecord("b"))
		}
	})
	network.DropPort(9093).ApplyOneWay(t, []int{one, other}, []int{closed})
	testkit.Eventually(t, "another broker leads", func() bool {
		topics, _ := kadm.NewClient(cl).ListTopics(t.Context(), "t")
		leader := int(topics["t"].Partitions[0].Leader)
		return leader == one || leader == other
	})
}

func TestOSBrokerRemovedWhileIsolatedShutsDown(t *testing.T) {
	c := startNetworkedCluster(t, 4)
	network.Partition(t, []int{4}, []int{1, 2, 3})
	c.AwaitFinding("broker-down")
	c.MustShell("kctl cluster decommission 4 --yes -b " + c.Broker(1).Addr)
	for _, b := range c.Brokers[:3] { // so that no message about the removal is still in flight
		b.Kill()
		b.Start()
	}
	network.Heal(t)
	testkit.Eventually(t, "the broker stops", func() bool { return !c.Broker(4).Running() })
	if log := c.Broker(4).Log(); !strings.Contains(log, "removed") {
		t.Errorf("it does not say why: %s", log)
	}
}

func pageOf(t *testing.T, b *proc.Broker, path string) string {
	resp, err := http.Get("http://" + b.HTTP + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
