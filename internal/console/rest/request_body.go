package rest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/slowclient"
)

const (
	maxBodyBytes   = 8 << 20
	smallBodyBytes = slowclient.SmallBodyBytes
	// bodyCost is how many copies of a body are in memory at the same time: the body, its batches,
	// and a Produce request.
	bodyCost      = 3
	bodyTimeout   = 2 * time.Minute
	ioBufferBytes = 32 << 10
)

// send writes a part of the response, and flushes it.
func (c *call) send(text []byte) error {
	return slowclient.WriteAndFlush(c.ctx, c.w, text, c.s.o.Memory.HTTP.Pages)
}

var errNoMemory = &apiError{status: http.StatusServiceUnavailable, text: "the broker does not currently have enough " +
	"free memory for this request"}

// reserveMemory reserves memory in a pool. It waits for at most writeTimeout.
func (c *call) reserveMemory(pool *memory.Pool, bytes int) (memory.Reservation, error) {
	ctx, cancel := context.WithTimeout(c.ctx, writeTimeout)
	defer cancel()
	reservation, err := pool.Reserve(ctx, bytes)
	if err != nil {
		return reservation, errNoMemory
	}
	return reservation, nil
}

var errBodyTooLarge = &apiError{
	status: http.StatusRequestEntityTooLarge, text: "the request is larger than 8 MiB; send fewer records at a time",
}

// body reads a request's body, or one object of it, within the limits of size, memory and time.
type body struct {
	c           *call
	read        int // after decompression
	received    int
	gzipped     bool
	unzip       *gzip.Reader // from the first read on
	reservation memory.Reservation
	watchdog    *slowclient.Watchdog
	large       bool // the memory for a body above smallBodyBytes is reserved
	ended       bool
}

func (c *call) openBody() (*body, error) {
	switch encoding := strings.ToLower(strings.Join(c.r.Header.Values("Content-Encoding"), ",")); encoding {
	case "", "identity":
		return &body{c: c}, nil
	case "gzip", "x-gzip":
		return &body{c: c, gzipped: true}, nil
	default:
		return nil, apiErrorf(http.StatusUnsupportedMediaType, "Content-Encoding %.40s is not supported; use gzip", encoding)
	}
}

// start begins the body, or its next object.
func (b *body) start() {
	control := http.NewResponseController(b.c.w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // the read reports a closed connection
	b.reservation.Release()
	b.read, b.received, b.large = 0, 0, false
	b.watchdog = slowclient.StartWatchdog(b.c.ctx, control.SetReadDeadline)
}

func (b *body) Read(p []byte) (int, error) {
	if b.read > maxBodyBytes {
		return 0, errBodyTooLarge
	}
	if !b.large && b.read >= smallBodyBytes {
		if err := b.reserveFullSize(); err != nil {
			return 0, err
		}
	}
	p = p[:min(len(p), ioBufferBytes)] // so that little is read beyond an object
	n, err := b.decompress(p)
	b.read, b.ended = b.read+n, errors.Is(err, io.EOF)
	return n, err
}

func (b *body) decompress(p []byte) (n int, err error) {
	if !b.gzipped {
		return rawBody{b}.Read(p)
	}
	if b.unzip == nil {
		if b.unzip, err = gzip.NewReader(rawBody{b}); errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
	}
	if err == nil {
		n, err = b.unzip.Read(p)
	}
	if _, isAPIError := errors.AsType[*apiError](err); err != nil && !isAPIError && !errors.Is(err, io.EOF) {
		err = invalid("the body is not valid gzip: %v", err)
	}
	return n, err
}

// rawBody reads a body before decompression. It has its own size limit, because an endless gzip
// stream can decompress to nothing.
type rawBody struct{ *body }

func (b rawBody) Read(p []byte) (int, error) {
	if b.received > maxBodyBytes {
		return 0, errBodyTooLarge
	}
	n, err := b.c.r.Body.Read(p)
	b.received += n
	b.watchdog.RecordProgress(n)
	if err != nil && !errors.Is(err, io.EOF) {
		err = apiErrorf(http.StatusRequestTimeout, "timed out reading the request body: %v", err)
	}
	return n, err
}

// reserveFullSize reserves all memory that the body can need in one step, because a request must
// not wait for memory while it holds some.
func (b *body) reserveFullSize() (err error) {
	size, pool := int64(maxBodyBytes), b.c.s.o.Memory.HTTP.Bodies
	if contentLength := b.c.r.ContentLength; contentLength > 0 && !b.gzipped {
		size = min(size, contentLength)
	}
	b.watchdog.Stop()
	if b.reservation, err = b.c.reserveMemory(pool, bodyCost*int(size)); err != nil {
		return err
	}
	b.large, b.watchdog = true, slowclient.StartWatchdog(b.c.ctx, http.NewResponseController(b.c.w).SetReadDeadline, pool)
	return nil
}

// finish ends the reading of the body, and shrinks the memory reservation to the bytes that were
// read. The caller releases the reservation.
func (b *body) finish() error {
	b.watchdog.Stop()
	if b.large {
		b.reservation.Shrink(bodyCost * b.read)
	} else {
		b.reservation = b.c.s.o.Memory.HTTP.Bodies.ForceReserve(bodyCost * b.read)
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
	defer b.reservation.Release()
	b.start()
	text := bytes.NewBuffer([]byte{}) // an empty body is not null
	// The body is large, and its memory is reserved.
	if _, err = io.CopyN(text, b, smallBodyBytes+1); err == nil {
		text.Grow(max(0, int(c.r.ContentLength)-text.Len()) + bytes.MinRead)
		_, err = text.ReadFrom(b)
	}
	tooLarge := b.finish()
	if err == nil || errors.Is(err, io.EOF) {
		err = tooLarge
	}
	if err != nil {
		return err
	}
	return use(text.Bytes())
}
