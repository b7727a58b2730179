package slowclient

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/karstlog/karst/internal/util/memory"
)

const (
	// SmallBodyBytes is the size up to which a body never waits for memory. The connection limit
	// bounds the total size of such bodies.
	SmallBodyBytes = 16 << 10
	memoryWait     = 10 * time.Second
)

// The errors with which BodyReader.Read rejects a request.
var (
	ErrTooLarge = errors.New("the body is too large")
	ErrNoMemory = errors.New("the broker does not currently have enough free memory for this request")
)

// BodyReader reads the whole body of one request. It reserves the memory before it reads, and reads
// under a Watchdog. The caller checks the user's permission before Read, and calls Release at the
// end.
type BodyReader struct {
	Pool     *memory.Pool
	MaxBytes int
	Copies   int // how many copies of the body exist while the request is handled

	reservation memory.Reservation
}

// Read returns the body.
func (b *BodyReader) Read(w http.ResponseWriter, r *http.Request) (_ []byte, err error) {
	size := b.MaxBytes
	if r.ContentLength > int64(size) {
		return nil, ErrTooLarge
	} else if r.ContentLength >= 0 {
		size = int(r.ContentLength)
	}
	in, text := io.LimitReader(r.Body, int64(b.MaxBytes)+1), &bytes.Buffer{}
	if size > SmallBodyBytes {
		ctx, cancel := context.WithTimeout(r.Context(), memoryWait)
		defer cancel()
		if b.reservation, err = b.Pool.Reserve(ctx, b.Copies*size); err != nil {
			return nil, ErrNoMemory
		}
		d := StartWatchdog(r.Context(), http.NewResponseController(w).SetReadDeadline, b.Pool)
		defer d.Stop()
		in = watchedReader{in, d}
		text.Grow(int(max(0, r.ContentLength)) + bytes.MinRead)
	}
	if _, err = text.ReadFrom(in); err == nil && text.Len() > b.MaxBytes {
		err = ErrTooLarge
	}
	b.reservation.Shrink(b.Copies * text.Len())
	return text.Bytes(), err
}

// Release returns the body's memory to the pool.
func (b *BodyReader) Release() { b.reservation.Release() }

type watchedReader struct {
	io.Reader
	watchdog *Watchdog
}

func (r watchedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.watchdog.RecordProgress(n)
	return n, err
}
