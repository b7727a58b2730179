package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// attempt is one try of a request. Its timeout restarts each time it has transferred progressBytes.
// So a large object may take long, while a store that hangs or only trickles is noticed soon.
type attempt struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	timeout time.Duration
	bytes   int64 // bytes transferred so far, for the metrics

	// An HTTP transport may still read a request's body after the request has returned. mu is held
	// during each read, so that no read reaches the caller's reader once ended is set.
	mu struct {
		sync.Mutex
		ended   bool
		pending int   // bytes transferred since the timeout was last restarted
		bodyErr error // the first error of the caller's reader
	}
}

const progressBytes = 256 << 10

var errEnded = errors.New("cannot read more upload data: the request has ended")

func beginAttempt(ctx context.Context, timeout time.Duration) *attempt {
	a := &attempt{timeout: timeout}
	a.ctx, a.cancel = context.WithCancelCause(ctx)
	a.timer = time.AfterFunc(timeout, func() {
		a.cancel(fmt.Errorf("the object store did not respond within %v", timeout))
	})
	return a
}

// end finishes the attempt, whose request has returned err. If the caller's reader has failed or
// the timeout has expired, end returns that cause in place of err.
func (a *attempt) end(err error) error {
	timedOut := context.Cause(a.ctx)
	a.cancel(nil)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.ended = true
	a.timer.Stop()
	switch {
	case a.mu.bodyErr != nil:
		return bodyError{a.mu.bodyErr}
	case err != nil && timedOut != nil:
		return timedOut
	}
	return err
}

func (a *attempt) progressLocked(n int) {
	if a.mu.pending += n; a.mu.pending >= progressBytes {
		a.mu.pending = 0
		a.timer.Reset(a.timeout)
	}
}

// bodyError is an error from reading the caller's Body. It does not count as a failure of the
// store.
type bodyError struct{ error }

func (e bodyError) Unwrap() error { return e.error }

func (a *attempt) watchBody(b Body) Body {
	return Body{Size: b.Size, Open: func() io.Reader { return &upload{a: a, open: b.Open, left: b.Size} }}
}

// upload reads the caller's Body for one attempt. It fails once the attempt has ended, or if the
// body does not have exactly the announced size.
type upload struct {
	a    *attempt
	open func() io.Reader
	r    io.Reader
	left int64
}

func (u *upload) Read(p []byte) (int, error) {
	u.a.mu.Lock()
	defer u.a.mu.Unlock()
	switch {
	case u.a.mu.ended:
		return 0, errEnded
	case u.left == 0:
		return 0, io.EOF
	case u.r == nil:
		u.r = u.open()
	}
	n, err := u.r.Read(p[:min(int64(len(p)), u.left)])
	u.left -= int64(n)
	u.a.progressLocked(n)
	if u.left == 0 && err == nil {
		// The caller's reader may report a bad checksum only at its end. Read to that end before
		// the last bytes are passed on, so that the store never gets a complete bad object.
		if _, err = io.ReadFull(u.r, make([]byte, 1)); err == nil {
			err = errors.New("wrong upload size: the content is longer than declared")
		}
	}
	if err == io.EOF && u.left > 0 {
		err = fmt.Errorf("wrong upload size: the content is %d bytes shorter than declared", u.left)
	}
	if err != nil && err != io.EOF {
		u.a.mu.bodyErr = err
		return 0, err
	}
	return n, err
}

// download is the body of a response.
type download struct {
	a *attempt
	r io.ReadCloser
}

// maxObjectBytes bounds what a store can make Get allocate. An archived object has at most 1 GiB of
// records.
const maxObjectBytes = 2 << 30

func (a *attempt) open(b Backend, name string, offset, length int64) (download, int64, error) {
	r, n, err := b.Open(a.ctx, name, offset, length)
	if err == nil && n > maxObjectBytes {
		_ = r.Close()
		err = fmt.Errorf("%w: it has %d bytes", ErrCorrupt, n)
	}
	return download{a, r}, n, err
}

func (d download) Read(p []byte) (int, error) {
	n, err := d.r.Read(p)
	d.a.mu.Lock()
	defer d.a.mu.Unlock()
	d.a.bytes += int64(n)
	d.a.progressLocked(n)
	return n, err
}

func (d download) close() { _ = d.r.Close() }
