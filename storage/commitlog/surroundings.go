package commitlog

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"time"
)

// surroundings is the part of Options that a log needs for as long as it is open. The rest is
// dropped once the log is loaded, because a broker may have 100,000 logs.
type surroundings struct {
	Topic     string
	Partition int32
	Wall      func() time.Time
	Logger    *slog.Logger
	Configs   *ConfigPool
	OnSynced  func(l *Log, end int64)
	OnDamaged func(l *Log, d Damage)
}

// ConfigPool lets logs with equal settings share one copy. It remembers only the last one: the logs
// of a topic are opened and configured together.
type ConfigPool struct {
	mu    sync.Mutex
	last  *Config
	asked Config // here, so that a comparison leaves no garbage
}

// get returns c with its defaults. The result must not be changed. A nil pool shares nothing.
func (p *ConfigPool) get(c Config) *Config {
	if p == nil {
		return new(c.filled())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.asked = c.filled(); !reflect.DeepEqual(p.last, &p.asked) { // never equal with Archive.Owned
		p.last = new(p.asked)
	}
	return p.last
}

// namingHandler adds a log's topic and partition to each message. Logger.With would keep them
// formatted, in 300 bytes.
type namingHandler struct {
	slog.Handler
	of *surroundings
}

func (h namingHandler) named() slog.Handler {
	return h.Handler.WithAttrs([]slog.Attr{
		slog.String("topic", h.of.Topic), slog.Int("partition", int(h.of.Partition)),
	})
}

func (h namingHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.named().Handle(ctx, r)
}

func (h namingHandler) WithAttrs(as []slog.Attr) slog.Handler { return h.named().WithAttrs(as) }

func (h namingHandler) WithGroup(name string) slog.Handler { return h.named().WithGroup(name) }
