package testcluster

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol"
)

// Option configures each broker before it is first started.
type Option func(*Broker)

// WithSettings gives the brokers settings, as "name=value" pairs.
func WithSettings(pairs ...string) Option {
	return func(b *Broker) { b.Settings = append(b.Settings, pairs...) }
}

// CombineOptions returns an option that applies all of opts.
func CombineOptions(opts ...Option) Option {
	return func(b *Broker) {
		for _, opt := range opts {
			opt(b)
		}
	}
}

// ParseSettings makes a map of "name=value" pairs. Of two pairs with one name, the later wins.
func ParseSettings(pairs ...string) map[string]string {
	values := map[string]string{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = value
	}
	return values
}

// WithLoopbackPort serves clients on a real port, which kctl, a mirror and external programs need.
// A real socket stops the virtual clock.
func WithLoopbackPort(b *Broker) { b.Addr = testkit.ReserveAddr(b.world.t, "127.0.0.1") }

// Lightweight is for tests of features rather than of faults. It keeps the metadata log in memory
// too, and groups have no initial rebalance delay.
func Lightweight(b *Broker) {
	b.options.InMemory = true
	b.Settings = append(b.Settings, "offsets.topic.num.partitions=2",
		"group.initial.rebalance.delay.ms=0", "group.streams.initial.rebalance.delay.ms=0")
}

// OnDisk keeps all data in a real directory. Each of several brokers has a subdirectory with its id
// as the name. Such a broker cannot be killed.
func OnDisk(dir string) Option {
	return func(b *Broker) {
		b.Data, b.Disk, b.FaultyFS, b.options.InMemory = dir, nil, nil, false
		if b.world.size > 1 {
			b.Data = filepath.Join(dir, fmt.Sprint(b.ID))
		}
	}
}

type topic struct {
	name       string
	partitions int32
	pairs      []string
}

// WithTopic makes Start create a topic with CreateTopic.
func WithTopic(name string, partitions int32, pairs ...string) Option {
	return func(b *Broker) { b.topics = append(b.topics, topic{name, partitions, pairs}) }
}

// WithClock replaces the brokers' wall clock. AdvanceWallClock has no effect on the replacement.
func WithClock(now func() time.Time) Option { return func(b *Broker) { b.options.Wall = now } }

// WithLogWriter writes each line of the brokers' logs to w.
func WithLogWriter(w io.Writer) Option {
	handler := slog.NewTextHandler(w, nil)
	return func(b *Broker) { b.options.Logger = slog.New(handler).With("broker", b.ID) }
}

// WrapAPI wraps each handler of client requests.
func WrapAPI(wrap func(protocol.API) protocol.API) Option {
	return func(b *Broker) { b.options.WrapAPI = wrap }
}

// WithWebhook serves the brokers' alert webhook on the in-memory network.
func WithWebhook(h http.Handler) Option {
	const addr = clientHost + ":8080"
	return func(b *Broker) {
		b.Settings = append(b.Settings, "karst.notify.url=http://"+addr)
		if b.ID > 1 {
			return
		}
		l, err := b.world.clients.Listen("tcp", addr)
		if err != nil {
			b.world.t.Fatal(err)
		}
		server := &http.Server{Handler: h}
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(l) }) // it ends with Close
		b.world.t.Cleanup(func() {
			_ = server.Close()
			serving.Wait()
		})
	}
}
