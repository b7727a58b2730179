package commitlog

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"time"
)

// retainedOptions is the part of Options that a log needs for as long as it is open. The other
// options are dropped once the log is loaded, to save memory: a broker may have 100,000 logs.
type retainedOptions struct {
	Topic        string
	Partition    int32
	Wall         func() time.Time
	ExpiryCutoff func(time.Duration) time.Time
	Logger       *slog.Logger
	Configs      *ConfigPool
	OnSynced     func(l *Log, end int64)
	OnCorruption func(l *Log, d Corruption)
}

// ConfigPool lets logs with equal settings share one copy of their Config. It remembers only the
// last Config, which is enough because the logs of a topic are opened and configured together.
type ConfigPool struct {
	mu      sync.Mutex
	last    *Config
	scratch Config // the argument of get; kept here so that comparing it allocates nothing
}

// get returns c with its defaults. The result must not be changed. A nil pool shares nothing.
func (p *ConfigPool) get(c Config) *Config {
	if p == nil {
		return new(c.withDefaults())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// A Config with Archive.Owned is never equal, because that is a func.
	if p.scratch = c.withDefaults(); !reflect.DeepEqual(p.last, &p.scratch) {
		p.last = new(p.scratch)
	}
	return p.last
}

// partitionNameHandler adds a log's topic and partition to each log message. Logger.With would do
// the same, but would keep them formatted, which costs 300 bytes for each log.
type partitionNameHandler struct {
	slog.Handler
	options *retainedOptions
}

func (h partitionNameHandler) withPartition() slog.Handler {
	return h.Handler.WithAttrs([]slog.Attr{
		slog.String("topic", h.options.Topic), slog.Int("partition", int(h.options.Partition)),
	})
}

func (h partitionNameHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.withPartition().Handle(ctx, r)
}

func (h partitionNameHandler) WithAttrs(as []slog.Attr) slog.Handler {
	return h.withPartition().WithAttrs(as)
}

func (h partitionNameHandler) WithGroup(name string) slog.Handler {
	return h.withPartition().WithGroup(name)
}
