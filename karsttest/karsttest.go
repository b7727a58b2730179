// Package karsttest starts a real broker inside a Go test, in milliseconds, on a port of its own, and stops it when the test
// ends. It is the broker that `kctl serve` runs, so clients see the same behaviour.
//
//	func TestOrders(t *testing.T) {
//		b := karsttest.Start(t, karsttest.Topic("orders", 6))
//		go bill(t.Context(), b.Bootstrap()) // the code under test
//		b.Produce(t, "orders", kgo.KeyStringRecord("customer-17", `{"amount": 120}`))
//		invoices := b.WaitForRecords(t, "invoices", 1)
//		...
//	}
//
// Some defaults differ from those of `kctl serve`, so that tests run faster. [Setting] overrides
// them:
//
//   - A new group does not wait for more members before its first rebalance
//     (group.initial.rebalance.delay.ms and group.streams.initial.rebalance.delay.ms are 0).
//   - Records are acknowledged before they are synced to disk (karst.durability is cache).
//   - Deleted topics are not retained (karst.delete.grace is 0).
package karsttest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst"
	"github.com/karstlog/karst/cluster/quorum"
)

// startTimeout is how long a startup or a shutdown may take before the test fails. It is generous,
// for overloaded machines.
const startTimeout = time.Minute

// Broker is a running broker.
type Broker struct {
	t       testing.TB
	config  karst.Config
	broker  atomic.Pointer[karst.Broker]
	topics  []topic
	cluster *Cluster // nil for a standalone broker
}

type options struct {
	config karst.Config
	topics []topic
}

type topic struct {
	name       string
	partitions int32
	configs    map[string]*string
}

// Option changes how a broker is set up.
type Option func(*options)

// Topic makes a topic exist when Start returns, and again after a restart that has lost all data. A
// topic that is already on disk stays as it is. configs are pairs of name and value, or single
// strings "name=value".
func Topic(name string, partitions int32, configs ...string) Option {
	return func(o *options) {
		t := topic{name, partitions, map[string]*string{}}
		for i := 0; i < len(configs); i++ {
			switch key, value, joined := strings.Cut(configs[i], "="); {
			case joined:
				t.configs[key] = &value
			case i+1 < len(configs):
				i++
				t.configs[key] = &configs[i]
			default:
				t.configs[key] = nil // the broker rejects a name without a value, which fails the test
			}
		}
		o.topics = append(o.topics, t)
	}
}

// Setting sets an option of the broker, as a line of server.properties would. It cannot change listeners: a test
// broker always has one plain listener on a free port. Use package karst for others.
func Setting(name, value string) Option {
	return func(o *options) { o.config.Settings[name] = value }
}

// OnDisk stores the data in dir instead of in memory, so that it survives a restart.
func OnDisk(dir string) Option {
	return func(o *options) { o.config.DataDir, o.config.InMemory = dir, false }
}

// Clock sets the broker's wall clock, which drives record timestamps and retention. Retention and the expiry of offsets
// ignore a step of more than an hour, as they do for a real clock.
func Clock(now func() time.Time) Option {
	return func(o *options) { o.config.Clock = now }
}

// Logs shows the broker's log in the test's output.
func Logs() Option {
	return func(o *options) { o.config.Logger = nil }
}

// Start runs a broker until the test ends. Any error fails the test.
func Start(t testing.TB, opts ...Option) *Broker {
	t.Helper()
	b := newBroker(t, opts)
	b.start()
	t.Cleanup(b.Stop)
	b.createTopics()
	return b
}

// newBroker applies the options. logAttributes go into each line of the broker's log.
func newBroker(t testing.TB, opts []Option, logAttributes ...any) *Broker {
	t.Helper()
	addr, err := reserveAddr(t)
	if err != nil {
		t.Fatalf("karsttest: %v", err)
	}
	o := options{config: karst.Config{
		InMemory: true, Listen: addr, Logger: slog.New(slog.DiscardHandler),
		Settings: map[string]string{
			"group.initial.rebalance.delay.ms": "0", "group.streams.initial.rebalance.delay.ms": "0",
			"karst.durability": "cache", "karst.delete.grace": "0",
		},
	}}
	for _, opt := range opts {
		opt(&o)
	}
	if o.config.Logger == nil {
		o.config.Logger = slog.New(slog.NewTextHandler(testWriter{t}, nil)).With(logAttributes...)
	}
	return &Broker{t: t, config: o.config, topics: o.topics}
}

func (b *Broker) start() {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := b.tryStart(ctx); err != nil {
		b.t.Fatalf("karsttest: %v", err)
	}
}

func (b *Broker) tryStart(ctx context.Context) error {
	broker, err := karst.New(b.config)
	if err != nil {
		return err
	}
	if err := broker.Start(ctx); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	b.broker.Store(broker)
	return nil
}

func (b *Broker) createTopics() {
	if len(b.topics) == 0 {
		return
	}
	b.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(requireAddrs(b.t, b.Bootstrap())...))
	if err != nil {
		b.t.Fatalf("karsttest: %v", err)
	}
	defer client.Close()
	for _, t := range b.topics {
		_, err := kadm.NewClient(client).CreateTopic(context.Background(), t.partitions, -1, t.configs, t.name)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			b.t.Fatalf("karsttest: create topic %s: %v", t.name, err)
		}
	}
}

// Bootstrap returns the bootstrap servers for clients.
func (b *Broker) Bootstrap() []string { return []string{b.Broker().Addr()} }

// Broker returns the underlying broker.
func (b *Broker) Broker() *karst.Broker { return b.broker.Load() }

// Stop stops the broker before the test ends. It may be called more than once.
func (b *Broker) Stop() {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	// A decommissioned broker stops automatically, which may coincide with this call.
	if err := b.Broker().Shutdown(ctx); err != nil && !errors.As(err, new(*quorum.RemovedError)) {
		b.t.Errorf("karsttest: stop: %v", err)
	}
}

// stopOnce is Stop for brokers of a cluster, of which a test may have stopped some.
func (b *Broker) stopOnce() {
	if !b.stopped() {
		b.Stop()
	}
}

func (b *Broker) stopped() bool {
	if b.Broker() == nil { // it has never run
		return true
	}
	select {
	case <-b.Broker().Done():
		return true
	default:
		return false
	}
}

// Restart stops the broker and starts it again on the same address. In-memory data is lost; see
// OnDisk.
//
// In a cluster the broker rejoins the others, so it must be able to form a majority with them. If
// it lost its data and all others are running, Restart returns once it has caught up, and the next
// broker can then be restarted. If all brokers are stopped and their data is on disk, a single
// broker would wait indefinitely for a majority, so Restart starts them all, as [Cluster.Restart]
// does.
func (b *Broker) Restart() {
	b.t.Helper()
	b.Stop()
	if b.cluster != nil {
		b.cluster.rejoin(b)
		return
	}
	b.start()
	if b.config.InMemory {
		b.createTopics()
	}
}

// testWriter writes log lines into the test's output.
type testWriter struct{ t testing.TB }

func (w testWriter) Write(p []byte) (int, error) {
	w.t.Log(string(p[:max(0, len(p)-1)]))
	return len(p), nil
}
