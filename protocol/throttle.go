package protocol

import (
	"context"
	"errors"
	"math"
	"net/netip"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

var errNotAdmitted = errors.New("connection rate exceeded")

// Quotas is how the server applies rate limits. All methods run on the connection's reading goroutine.
type Quotas interface {
	// Admit runs before the first byte of a connection is read, and may wait. False resets the connection.
	Admit(ctx context.Context, listener string, host netip.Addr) bool
	// Begin runs before the handler and may throttle the call. It returns whether the server must
	// call RecordHandlerTime afterwards.
	Begin(*Call) (timed bool)
	// RecordHandlerTime reports how long API.Serve ran. The time for which a call is parked
	// afterwards is not included.
	RecordHandlerTime(*Call, time.Duration)
}

// Throttle makes the response report a throttle time of d, and stops the connection from being read
// for d (KIP-219). It does not block. Call it before responding; the longest of several durations
// applies.
func (c *Call) Throttle(d time.Duration) {
	if d <= 0 {
		return
	}
	d = min(d, math.MaxInt32*time.Millisecond)
	c.throttle = max(c.throttle, d)
	until := int64(c.conn.srv.now() + d)
	for {
		old := c.conn.mutedUntil.Load()
		if old >= until || c.conn.mutedUntil.CompareAndSwap(old, until) {
			return
		}
	}
}

// RequestSize is the request's size in bytes, with its header and length prefix.
func (c *Call) RequestSize() int { return c.size }

// IsTimedForQuota reports whether a quota counts the time of API.Serve, but not that of other
// goroutines.
func (c *Call) IsTimedForQuota() bool { return c.timed }

// handle runs the call's handler.
func (c *conn) handle(call *Call) {
	quotas := c.srv.opts.Quotas
	if quotas == nil || !quotas.Begin(call) {
		call.api.Serve(call)
		return
	}
	call.timed = true
	start := time.Now()
	call.api.Serve(call)
	quotas.RecordHandlerTime(call, time.Since(start))
}

// nextFrame reads a frame once the connection is not throttled. It checks twice, because a parked call may be throttled
// while the reader already waits for the socket.
func (c *conn) nextFrame() (frame, error) {
	if err := c.waitWhileMuted(); err != nil {
		return frame{}, err
	}
	if err := c.frames.bufferAtLeast(4); err != nil {
		return frame{}, err
	}
	if err := c.waitWhileMuted(); err != nil {
		return frame{}, err
	}
	return c.frames.next()
}

func (c *conn) waitWhileMuted() error {
	for until := c.mutedUntil.Load(); until != 0; until = c.mutedUntil.Load() {
		c.frames.shrinkBuffer()
		if err := c.flushBeforeBlocking(waitingOffSocket, 0); err != nil {
			return err
		}
		c.usage.throttled.Add(max(0, until-int64(c.srv.now())))
		timeutil.Sleep(c.ctx.Done(), time.Duration(until)-c.srv.now())
		if c.ctx.Err() != nil {
			return c.ctx.Err()
		}
		c.activity.recordFrameComplete(c.srv.now()) // throttled time is not idle time
		c.activity.recordReaderResumed()
		c.mutedUntil.CompareAndSwap(until, 0)
	}
	return nil
}
