// Package karst embeds a broker in a Go program. It is the same broker that `kctl serve` runs, but
// it needs no separate process, handles no signals and has no global state. One process can run any
// number of brokers.
//
//	b, err := karst.New(karst.Config{DataDir: dir, Listen: "127.0.0.1:0"})
//	err = b.Start(ctx) // returns when the broker accepts clients
//	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()))
//	err = b.Shutdown(ctx)
package karst

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/node/configload"
)

// Config configures a broker. The zero Config keeps its data in ./karst-data and listens on 127.0.0.1:9092.
type Config struct {
	// DataDir is the directory for all of the broker's data. Empty: ./karst-data. It is ignored
	// with InMemory.
	DataDir string
	// InMemory stores all data in memory, where it is lost at Shutdown. It is meant for tests.
	InMemory bool
	// Listen is the address for clients, host:port; port 0 chooses a free one. Empty: 127.0.0.1:9092.
	Listen string
	// HTTP is the address for /healthz, /readyz and /metrics. If it is empty, no HTTP port is
	// opened unless Settings has karst.http.addr; Handler serves the same routes. With
	// karst.console=true in Settings, this address also serves the web console.
	HTTP string
	// Settings are options as in a server.properties file, by name (docs/configuration.md).
	Settings map[string]string
	// Logger receives the broker's log. Nil: nothing is logged.
	Logger *slog.Logger
	// Clock is the wall clock of record timestamps and retention. Nil: time.Now.
	Clock func() time.Time
}

// Broker is an embedded broker.
type Broker struct {
	node   *node.Node
	cancel context.CancelFunc
	done   chan struct{}
	mu     struct {
		sync.Mutex
		started bool
		err     error
	}
}

// New validates the configuration and returns a broker that has not been started. An error names
// the invalid setting and the expected value.
func New(c Config) (*Broker, error) {
	flags := map[string]string{"listeners": "127.0.0.1:9092", "karst.http.addr": c.HTTP}
	if c.Listen != "" {
		flags["listeners"] = c.Listen
	}
	if c.DataDir != "" {
		flags["karst.data"] = c.DataDir
	}
	for option, field := range map[string]string{"listeners": c.Listen, "karst.http.addr": c.HTTP} {
		if _, ok := c.Settings[option]; ok && field == "" {
			delete(flags, option)
		}
	}
	if _, ok := c.Settings["karst.console"]; !ok {
		flags["karst.console"] = "false"
	}
	sets := make([]string, 0, len(c.Settings))
	for name, value := range c.Settings {
		sets = append(sets, name+"="+value)
	}
	loaded, err := configload.Load(configload.Options{Flags: flags, Sets: sets, Embedded: true})
	if err != nil {
		return nil, err
	}
	if c.Logger != nil {
		loaded.LogWarnings(c.Logger)
	}
	n := node.New(node.Options{Config: loaded.Broker, Static: loaded.Static, Logger: c.Logger, InMemory: c.InMemory, Wall: c.Clock})
	return &Broker{node: n, done: make(chan struct{})}, nil
}

// Start opens the data directory and returns once the broker accepts clients, or returns the error
// that prevented the startup. ctx limits only the startup. A Broker can be started only once.
func (b *Broker) Start(ctx context.Context) error {
	b.mu.Lock()
	if b.mu.started {
		b.mu.Unlock()
		return errors.New("karst: the broker has already been started")
	}
	b.mu.started = true
	runCtx, cancel := context.WithCancel(context.Background())
	b.cancel = cancel
	b.mu.Unlock()
	go func() {
		defer close(b.done)
		defer cancel()
		err := b.node.Run(runCtx)
		b.mu.Lock()
		b.mu.err = err
		b.mu.Unlock()
	}()
	select {
	case <-b.node.Ready():
		return nil
	case <-b.done:
		return b.Err()
	case <-ctx.Done():
		cancel()
		<-b.done
		return errors.Join(ctx.Err(), b.Err())
	}
}

// Shutdown stops the broker and waits until it has flushed and closed its files. If ctx ends first,
// Shutdown returns and the shutdown continues in the background.
func (b *Broker) Shutdown(ctx context.Context) error {
	b.mu.Lock()
	started := b.mu.started
	b.mu.Unlock()
	if !started {
		return nil
	}
	b.cancel()
	select {
	case <-b.done:
		return b.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Done returns a channel that is closed when the broker has stopped, after Shutdown or a fatal
// error. Err returns the cause.
func (b *Broker) Done() <-chan struct{} { return b.done }

// Err returns the error that stopped the broker. It is nil while the broker runs, and after a clean
// Shutdown.
func (b *Broker) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.err
}

// Addr returns the host:port of a client listener, with the port that it is bound to. The default
// is the listener PLAINTEXT; pass a name to select another one.
func (b *Broker) Addr(listener ...string) string {
	name := "PLAINTEXT"
	if len(listener) > 0 {
		name = listener[0]
	}
	if a := b.node.Addr(name); a != nil {
		return a.String()
	}
	return ""
}

// GossipAddr returns the address for other brokers' karst.join, or "" for a standalone broker.
func (b *Broker) GossipAddr() string { return b.node.GossipAddr() }

// HTTPAddr returns the address that serves /healthz, /readyz and /metrics, or "" if no HTTP port is
// open.
func (b *Broker) HTTPAddr() string {
	if a := b.node.HTTPAddr(); a != nil {
		return a.String()
	}
	return ""
}

// APIAddrs returns the addresses of karst.rest.addr and karst.registry.addr; empty if not set.
func (b *Broker) APIAddrs() (rest, registry string) {
	text := func(a net.Addr) string {
		if a == nil {
			return ""
		}
		return a.String()
	}
	restAddr, registryAddr := b.node.RESTAndRegistryAddrs()
	return text(restAddr), text(registryAddr)
}

// Metrics returns the metrics that /metrics serves.
func (b *Broker) Metrics() prometheus.Gatherer { return b.node.Gatherer() }

// Handler serves /healthz, /readyz and /metrics, to be mounted in the program's own HTTP server.
func (b *Broker) Handler() http.Handler { return b.node.Handler() }
