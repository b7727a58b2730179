// Package slowclient disconnects HTTP clients that hold memory and make no progress. A Watchdog
// monitors one transfer; BodyReader reads a request under one, and WriteAndFlush writes a response
// under one.
package slowclient

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/memory"
)

// A client is disconnected after IdleTimeout without progress. While other requests are waiting for
// its memory, it must also sustain minRate once GracePeriod has passed, as on the Kafka port. Both
// conditions are checked every CheckInterval.
const (
	IdleTimeout   = time.Minute
	GracePeriod   = 2 * time.Second
	CheckInterval = 500 * time.Millisecond
	minRate       = 256 << 10 // bytes per second
	chunkBytes    = 32 << 10
)

// Watchdog interrupts a transfer that is too slow, or whose request has ended.
type Watchdog struct {
	transferred atomic.Int64

	mu    sync.Mutex
	timer *time.Timer // nil: stopped
}

// StartWatchdog starts a Watchdog for a transfer. pools are the memory pools in which the transfer
// holds a reservation.
func StartWatchdog(ctx context.Context, setDeadline func(time.Time) error, pools ...*memory.Pool) *Watchdog {
	d, begun := &Watchdog{}, time.Now()
	seen, progress := int64(0), begun
	d.mu.Lock()
	defer d.mu.Unlock()
	d.timer = time.AfterFunc(CheckInterval, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.timer == nil {
			return
		}
		if transferred := d.transferred.Load(); transferred > seen {
			seen, progress = transferred, time.Now()
		}
		slow := time.Since(begun) > GracePeriod+time.Duration(seen)*time.Second/minRate
		contended := slices.ContainsFunc(pools, func(p *memory.Pool) bool { return p.Waiting() > 0 })
		if ctx.Err() != nil || time.Since(progress) >= IdleTimeout || slow && contended {
			_ = setDeadline(time.Now()) // a closed connection has ended the transfer too
		}
		d.timer.Reset(CheckInterval)
	})
	return d
}

// RecordProgress records progress: bytes that were read or written.
func (d *Watchdog) RecordProgress(bytes int) { d.transferred.Add(int64(bytes)) }

// Stop stops the Watchdog. It may be called more than once.
func (d *Watchdog) Stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}

// WriteAndFlush writes a part of a response under a Watchdog, and flushes it.
func WriteAndFlush(ctx context.Context, w http.ResponseWriter, text []byte, pools ...*memory.Pool) error {
	control := http.NewResponseController(w)
	d := StartWatchdog(ctx, control.SetWriteDeadline, pools...)
	defer d.Stop()
	for chunk := range slices.Chunk(text, chunkBytes) {
		if _, err := w.Write(chunk); err != nil {
			return err
		}
		d.RecordProgress(len(chunk))
	}
	return control.Flush()
}
