// Package inproc runs a cluster of brokers in the test's own process, with a client and the steps
// that most tests of a whole cluster take. Package proc runs brokers as processes.
package inproc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// Timeout bounds each request. It is generous, for overloaded machines.
const Timeout = time.Minute

// Cluster is running brokers and a client of them. Its methods fail the test on any error that
// they do not return. A copy with another T serves a subtest.
type Cluster struct {
	T       *testing.T
	Brokers []*karsttest.Broker // broker n is at n-1
	Client  *kgo.Client         // it produces to the partition that a record names
	Admin   *kadm.Client        // it uses Client
	Login   []kgo.Opt           // SASL and TLS options, for Connect and NewClient
}

// Start starts n brokers and connects a client without a login. Later options win.
func Start(t *testing.T, n int, opts ...karsttest.Option) Cluster {
	t.Helper()
	opts = append(Options("offsets.topic.num.partitions=2"), opts...)
	c := Cluster{T: t}
	if n == 1 {
		c.Brokers = append(c.Brokers, karsttest.Start(t, opts...))
	} else {
		started := karsttest.StartCluster(t, n, opts...)
		for id := 1; id <= n; id++ {
			c.Brokers = append(c.Brokers, started.Broker(id))
		}
	}
	c.Connect()
	return c
}

// Options makes broker settings of "name=value" pairs.
func Options(pairs ...string) (opts []karsttest.Option) {
	for name, value := range Settings(pairs...) {
		opts = append(opts, karsttest.Setting(name, value))
	}
	return opts
}

// Settings makes a map of "name=value" pairs. Of two pairs with one name, the later wins.
func Settings(pairs ...string) map[string]string {
	values := map[string]string{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = value
	}
	return values
}

// Connect replaces Client and Admin with new clients. The old ones stay open until the test ends.
func (c *Cluster) Connect() {
	c.T.Helper()
	c.Client = c.NewClient()
	c.Admin = kadm.NewClient(c.Client)
	c.Admin.SetTimeoutMillis(int32(Timeout.Milliseconds()))
}

// Addresses returns the brokers' addresses for clients, in the order of Brokers.
func (c *Cluster) Addresses() (all []string) {
	for _, b := range c.Brokers {
		all = append(all, b.Bootstrap()...)
	}
	return all
}

// NewClient returns a client that retries quickly, and is closed when the test ends.
func (c *Cluster) NewClient(opts ...kgo.Opt) *kgo.Client {
	c.T.Helper()
	client, err := kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(c.Addresses()...), kgo.MaxVersions(nil),
		kgo.SoftwareNameAndVersion("kctl", "test"), // only kctl is offered the private requests
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.UnknownTopicRetries(-1), kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.RequestRetries(3000), kgo.RetryTimeout(Timeout), kgo.RequestTimeoutOverhead(Timeout),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0),
	}, c.Login, opts)...)
	c.Must(err)
	c.T.Cleanup(client.Close)
	return client
}

// Must fails the test if err is not nil.
func (c *Cluster) Must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// Ctx returns a context that ends after Timeout.
func (c *Cluster) Ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	c.T.Cleanup(cancel)
	return ctx
}

// Eventually waits until check returns nil.
func (c *Cluster) Eventually(check func() error) {
	c.T.Helper()
	testkit.Await(c.T, check)
}

// Running returns the indexes in Brokers of the brokers that were not stopped. Another test may
// have the port of a stopped one by now.
func (c *Cluster) Running() (indexes []int) {
	for i, b := range c.Brokers {
		select {
		case <-b.Broker().Done():
		default:
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// Metric returns the sum of the series of a counter or gauge, on the broker with an index in
// Brokers. If label is not empty, only the series whose first label has that value count.
func (c *Cluster) Metric(broker int, name, label string) (sum float64) {
	c.T.Helper()
	families, err := c.Brokers[broker].Broker().Metrics().Gather()
	c.Must(err)
	found := false
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name && (label == "" || m.GetLabel()[0].GetValue() == label) {
				sum, found = sum+m.GetCounter().GetValue()+m.GetGauge().GetValue(), true
			}
		}
	}
	if !found {
		c.T.Fatalf("there is no metric %s %s", name, label)
	}
	return sum
}

// AwaitImage waits until every running broker acts on the newest metadata that any of them has. A
// change of a topic or a setting is acknowledged when the broker that got the request acts on it,
// so a single broker needs no wait.
func (c *Cluster) AwaitImage() {
	c.T.Helper()
	if len(c.Brokers) == 1 {
		return
	}
	imageOf := func(broker int) float64 { return c.Metric(broker, "karst_quorum_image_index", "") }
	newest := 0.0
	for _, i := range c.Running() {
		newest = max(newest, imageOf(i))
	}
	ctx := c.Ctx()
	for _, i := range c.Running() {
		c.Eventually(func() error {
			if imageOf(i) < newest {
				return fmt.Errorf("broker %d lacks image %v", i+1, newest)
			}
			// No metric shows whether the broker's replicas have applied that image. A request to
			// reassign no partition changes nothing, and is answered when they have.
			_, err := kmsg.NewPtrAlterPartitionAssignmentsRequest().RequestWith(ctx, c.Client.SeedBrokers()[i])
			return err
		})
	}
}
