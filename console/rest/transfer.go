package rest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/memory"
)

const (
	maxBodyBytes = 8 << 20
	// A body up to smallBodyBytes never waits for memory. The limit of connections bounds their sum.
	smallBodyBytes = 16 << 10
	// bodyCost is the copies of a body that exist together: itself, its batches, and a request.
	bodyCost    = 3
	bodyTimeout = 2 * time.Minute
	pieceBytes  = 32 << 10

	// A client is cut off after stallLimit without progress. While others wait for its memory, it
	// must keep up minRate after slowGrace, as on the Kafka port.
	stallLimit = time.Minute
	slowGrace  = 2 * time.Second
	minRate    = 256 << 10 // bytes per second
	paceCheck  = 500 * time.Millisecond
)

// watchdog interrupts a transfer that is too slow, or whose request has ended.
type watchdog struct {
	moved atomic.Int64

	mu    sync.Mutex
	timer *time.Timer // nil: stopped
}

// watch takes the pool in which the transfer holds a claim, or nil.
func watch(ctx context.Context, pool *memory.Pool, setDeadline func(time.Time) error) *watchdog {
	d, begun := &watchdog{}, time.Now()
	seen, progress := int64(0), begun
	d.mu.Lock()
	defer d.mu.Unlock()
	d.timer = time.AfterFunc(paceCheck, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.timer == nil {
			return
		}
		if moved := d.moved.Load(); moved > seen {
			seen, progress = moved, time.Now()
		}
		slow := time.Since(begun) > slowGrace+time.Duration(seen)*time.Second/minRate
		if ctx.Err() != nil || time.Since(progress) >= stallLimit || slow && pool != nil && pool.Waiting() > 0 {
			_ = setDeadline(time.Now()) // a closed connection has ended the transfer too
		}
		d.timer.Reset(paceCheck)
	})
	return d
}

func (d *watchdog) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}

// send writes a part of the response, and flushes it.
func (c *call) send(text []byte) error {
	control := http.NewResponseController(c.w)
	d := watch(c.ctx, c.s.o.Memory.HTTP.Pages, control.SetWriteDeadline)
	defer d.stop()
	for piece := range slices.Chunk(text, pieceBytes) {
		if _, err := c.w.Write(piece); err != nil {
			return err
		}
		d.moved.Add(int64(len(piece)))
	}
	return control.Flush()
}

var errBodyTooLarge = &refusal{
	status: http.StatusRequestEntityTooLarge, text: "the request has more than 8 MiB; send fewer records at a time",
}

// body reads a request's body, or one object of it, within the limits of size, memory and time.
type body struct {
	c     *call
	read  int
	claim memory.Claim
	dog   *watchdog
	large bool // the claim is for a large one
	ended bool
}

func (c *call) openBody() (*body, error) {
	if encoding := c.r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, refuse(http.StatusUnsupportedMediaType, "Content-Encoding %s is not supported", encoding)
	}
	return &body{c: c}, nil
}

// start begins the body, or its next object.
func (b *body) start() {
	control := http.NewResponseController(b.c.w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // the read reports a closed connection
	b.claim.Release()
	b.read, b.large = 0, false
	b.dog = watch(b.c.ctx, nil, control.SetReadDeadline)
}

func (b *body) Read(p []byte) (int, error) {
	if b.read > maxBodyBytes {
		return 0, errBodyTooLarge
	}
	if !b.large && b.read >= smallBodyBytes {
		if err := b.grow(); err != nil {
			return 0, err
		}
	}
	p = p[:min(len(p), pieceBytes)] // so that little is read beyond an object
	n, err := b.c.r.Body.Read(p)
	b.read += n
	b.dog.moved.Add(int64(n))
	if b.ended = errors.Is(err, io.EOF); err != nil && !b.ended {
		err = refuse(http.StatusRequestTimeout, "the body has not arrived in time: %v", err)
	}
	return n, err
}

// grow claims all that the body can need at once, because nobody may wait while holding a claim.
func (b *body) grow() (err error) {
	size, pool := int64(maxBodyBytes), b.c.s.o.Memory.HTTP.Bodies
	if told := b.c.r.ContentLength; told > 0 {
		size = min(size, told)
	}
	b.dog.stop()
	ctx, cancel := context.WithTimeout(b.c.ctx, writeTimeout)
	defer cancel()
	if b.claim, err = pool.Wait(ctx, bodyCost*int(size)); err != nil {
		return refuse(http.StatusServiceUnavailable, "the broker has no memory for this request now")
	}
	b.large, b.dog = true, watch(b.c.ctx, pool, http.NewResponseController(b.c.w).SetReadDeadline)
	return nil
}

// finish ends the reading. The claim stays until it is released.
func (b *body) finish() error {
	b.dog.stop()
	if b.large {
		b.claim.Shrink(bodyCost * b.read)
	} else {
		b.claim = b.c.s.o.Memory.HTTP.Bodies.Force(bodyCost * b.read)
	}
	if b.read > maxBodyBytes {
		return errBodyTooLarge
	}
	return nil
}

// withBody reads the whole body, and counts its memory while use runs.
func (c *call) withBody(use func([]byte) error) error {
	if c.r.ContentLength > maxBodyBytes {
		return errBodyTooLarge
	}
	b, err := c.openBody()
	if err != nil {
		return err
	}
	defer b.claim.Release()
	b.start()
	text := bytes.NewBuffer([]byte{})                             // an empty body is not null
	if _, err = io.CopyN(text, b, smallBodyBytes+1); err == nil { // the claim is granted
		text.Grow(max(0, int(c.r.ContentLength)-text.Len()) + bytes.MinRead)
		_, err = text.ReadFrom(b)
	}
	if tooLarge := b.finish(); err == nil || errors.Is(err, io.EOF) {
		err = tooLarge
	}
	if err != nil {
		return err
	}
	return use(text.Bytes())
}
