package testcluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
)

// RequestTimeout bounds each request. It is generous, for overloaded machines.
const RequestTimeout = time.Minute

// ReconnectClients replaces Client and Admin with new clients. The old ones stay open until the
// test ends.
func (c *Cluster) ReconnectClients() {
	c.T.Helper()
	c.Client = c.NewClient()
	c.Admin = kadm.NewClient(c.Client)
	c.Admin.SetTimeoutMillis(int32(RequestTimeout.Milliseconds()))
}

// Addresses returns the brokers' addresses for clients, in the order of Brokers.
func (c *Cluster) Addresses() (all []string) {
	for _, b := range c.Brokers {
		all = append(all, b.Addr)
	}
	return all
}

// NewClient returns a client that retries quickly, and is closed when the test ends.
func (c *Cluster) NewClient(opts ...kgo.Opt) *kgo.Client {
	c.T.Helper()
	client, err := kgo.NewClient(c.ClientOptions(opts...)...)
	c.Must(err)
	c.T.Cleanup(client.Close)
	return client
}

// ClientOptions returns the options of NewClient.
func (c *Cluster) ClientOptions(opts ...kgo.Opt) []kgo.Opt {
	return slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(c.Addresses()...), kgo.MaxVersions(nil),
		kgo.SoftwareNameAndVersion("kctl", "test"), // only kctl is offered the private requests
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.UnknownTopicRetries(-1), kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.RequestRetries(3000), kgo.RetryTimeout(RequestTimeout), kgo.RequestTimeoutOverhead(RequestTimeout),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0),
	}, c.DialOptions(), c.AuthOptions, opts)
}

// DialOptions returns the options that a client needs to connect to the brokers' addresses.
func (c *Cluster) DialOptions() []kgo.Opt {
	if !inMemory(c.Brokers[0].Addr) {
		return nil
	}
	return []kgo.Opt{kgo.Dialer(c.clients.DialContext)}
}

// Must fails the test if err is not nil.
func (c *Cluster) Must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// Ctx returns a context that ends after RequestTimeout.
func (c *Cluster) Ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), RequestTimeout)
	c.T.Cleanup(cancel)
	return ctx
}

// Eventually waits until check returns nil.
func (c *Cluster) Eventually(check func() error) {
	c.T.Helper()
	testkit.Await(c.T, check)
}

// RunningBrokers returns the indexes in Brokers of the brokers that were not stopped.
func (c *Cluster) RunningBrokers() (indexes []int) {
	for i, b := range c.Brokers {
		if b.Running() {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// Metric returns the sum of the series of a counter or gauge, on the broker with an index in
// Brokers. If label is not empty, only the series whose first label has that value count.
func (c *Cluster) Metric(broker int, name, label string) (sum float64) {
	c.T.Helper()
	families, err := c.Brokers[broker].Node().Gatherer().Gather()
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

// AwaitLatestMetadata waits until every running broker has applied the newest metadata image that
// any of them has. A broker acknowledges a change of a topic or a setting only after it has applied
// the change itself, so a single broker needs no wait.
func (c *Cluster) AwaitLatestMetadata() {
	c.T.Helper()
	if len(c.Brokers) == 1 {
		return
	}
	imageOf := func(broker int) float64 { return c.Metric(broker, "karst_quorum_image_index", "") }
	newest := 0.0
	for _, i := range c.RunningBrokers() {
		newest = max(newest, imageOf(i))
	}
	ctx := c.Ctx()
	for _, i := range c.RunningBrokers() {
		c.Eventually(func() error {
			if imageOf(i) < newest {
				return fmt.Errorf("broker %d lacks image %v", i+1, newest)
			}
			// No metric shows whether the broker's replicas have applied that image. An empty
			// reassignment request changes nothing, and the broker responds to it only when they
			// have.
			_, err := kmsg.NewPtrAlterPartitionAssignmentsRequest().RequestWith(ctx, c.Client.SeedBrokers()[i])
			return err
		})
	}
}
