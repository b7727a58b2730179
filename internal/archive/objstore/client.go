package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// Options configures a Client. The zero value works.
type Options struct {
	Keys     EncryptionKeys
	ReadOnly bool          // Put and Delete fail without a request
	Timeout  time.Duration // how long a request may make no progress; 0: 20 s
	Attempts int           // tries per request on temporary errors; 0 means 3
	Metrics  *Metrics      // nil: none
	Warn     func(string)  // receives warnings about credentials that the backend skips; may be nil
}

// These are the limits on concurrent requests. Each kind of request has its own limit, so that
// stuck uploads delay no reader.
const readSlots, uploadSlots, listDeleteSlots = 64, 16, 4

// backoff computes the delays between the attempts of one request.
var backoff = timeutil.Backoff{First: 150 * time.Millisecond, Factor: 4, Max: 2 * time.Second, Jitter: true}

// Client implements Store on top of a Backend.
//
// It adds what every kind of store needs, so that a Backend only makes single requests: retries of
// temporary errors, limits on concurrent requests, encryption and metrics. Its timeout applies to a
// request that makes no progress, and not to the whole request, because no fixed deadline suits
// both a small catalog and a large data object. Permanent errors, such as ErrNotFound, are returned
// immediately. A Client starts nothing in the background.
type Client struct {
	backend Backend
	o       Options
	slots   map[Op]tasks.Semaphore
}

// New returns a Client for a backend. It makes no request.
func New(b Backend, o Options) *Client {
	o.Timeout, o.Attempts = cmp.Or(o.Timeout, 20*time.Second), cmp.Or(o.Attempts, 3)
	listDelete := make(tasks.Semaphore, listDeleteSlots)
	return &Client{backend: b, o: o, slots: map[Op]tasks.Semaphore{
		OpGet: make(tasks.Semaphore, readSlots), OpPut: make(tasks.Semaphore, uploadSlots),
		OpList: listDelete, OpDelete: listDelete,
	}}
}

// Close closes the backend's idle connections.
func (c *Client) Close() {
	if b, ok := c.backend.(interface{ CloseIdleConnections() }); ok {
		b.CloseIdleConnections()
	}
}

// Put implements Store.
func (c *Client) Put(ctx context.Context, name string, body Body) error {
	return c.do(ctx, OpPut, name, func(a *attempt) error {
		stored, sent := name, a.watchBody(body)
		if c.encrypts(name) {
			stored, sent = encryptedName(name), c.o.Keys.encrypt(name, sent)
		}
		if err := c.backend.Put(a.ctx, stored, sent); err != nil {
			return err
		}
		a.bytes = sent.Size
		return nil
	})
}

// Get implements Store.
func (c *Client) Get(ctx context.Context, name string) (content []byte, err error) {
	err = c.read(ctx, name, func(a *attempt, encrypted bool) error {
		r, size, err := a.open(c.backend, storedName(name, encrypted), 0, -1)
		if err != nil {
			return err
		}
		defer r.close()
		if !encrypted {
			content = make([]byte, size)
			_, err = io.ReadFull(r, content)
			return err
		}
		content = make([]byte, plainSize(size))
		return c.o.Keys.decrypt(name, r, size, contentRange{p: content, toEnd: true})
	})
	if err != nil {
		return nil, err
	}
	return content, nil
}

// GetRange implements Store.
func (c *Client) GetRange(ctx context.Context, name string, offset int64, p []byte) error {
	if offset < 0 {
		return fmt.Errorf("get %s: %w: offset %d", name, ErrCorrupt, offset)
	}
	if len(p) == 0 {
		return nil
	}
	return c.read(ctx, name, func(a *attempt, encrypted bool) error {
		from, length := offset, int64(len(p))
		if encrypted {
			from, length = encryptedRange(from, length)
		}
		r, size, err := a.open(c.backend, storedName(name, encrypted), from, length)
		if err != nil {
			return err
		}
		defer r.close()
		switch {
		case encrypted:
			return c.o.Keys.decrypt(name, r, size, contentRange{offset: offset, p: p})
		case size < length:
			return errShort(offset + length)
		}
		_, err = io.ReadFull(r, p)
		return err
	})
}

func errShort(end int64) error { return fmt.Errorf("%w: it has fewer than %d bytes", ErrCorrupt, end) }

// read first tries an object's encrypted name if this client has a key, and its plain name if not.
// If no such object exists, it tries the other name. So objects from before a key was added stay
// readable, and a missing key is not mistaken for a missing object.
func (c *Client) read(ctx context.Context, name string, get func(a *attempt, encrypted bool) error) error {
	return c.do(ctx, OpGet, name, func(a *attempt) error {
		err := get(a, c.encrypts(name))
		if errors.Is(err, ErrNotFound) && isEncryptable(name) {
			return get(a, !c.encrypts(name))
		}
		return err
	})
}

func (c *Client) encrypts(name string) bool { return len(c.o.Keys) > 0 && isEncryptable(name) }

// List implements Store.
func (c *Client) List(ctx context.Context, dir string, each func(Object) error) error {
	for token, more := "", true; more; more = token != "" {
		var page []Object
		var next string
		err := c.do(ctx, OpList, dir, func(a *attempt) (err error) {
			page, next, err = c.backend.List(a.ctx, dir, token)
			return err
		})
		if err != nil {
			return err
		}
		for _, o := range plainObjects(page) {
			if err := each(o); err != nil {
				return err
			}
		}
		token = next
	}
	return nil
}

var errName = fmt.Errorf("%w: invalid object name", ErrRejected)

// isValidName reports whether name is valid for an object. It rejects paths that could escape the
// store's prefix, the folder markers that some S3 tools create, and hidden files, such as
// DirBackend's temporary files and those that file systems create.
func isValidName(name string) bool {
	return fs.ValidPath(name) && !strings.HasPrefix(name, ".") && !strings.Contains(name, "/.")
}

func (c *Client) checkRequest(op Op, name string) error {
	switch {
	case c.o.ReadOnly && (op == OpPut || op == OpDelete):
		return fmt.Errorf("%s %s: %w: the object store was opened read-only", op, name, ErrRejected)
	case op == OpList && name != "" && !(strings.HasSuffix(name, "/") && isValidName(name[:len(name)-1])),
		op != OpList && !isValidName(name):
		return fmt.Errorf("%s %q: %w", op, name, errName)
	}
	return nil
}

// do makes one request, and retries it after temporary errors, up to Options.Attempts tries in all.
// If retries are enabled, a throttled request is retried beyond that limit, until Options.Timeout
// has passed.
func (c *Client) do(ctx context.Context, op Op, name string, request func(*attempt) error) (err error) {
	if err := c.checkRequest(op, name); err != nil {
		return err
	}
	for n, began := 1, time.Now(); ; n++ {
		if err = c.try(ctx, op, request); err == nil {
			return nil
		}
		waits := n > 1 && errors.Is(err, ErrThrottled) && time.Since(began) < c.o.Timeout
		if n >= c.o.Attempts && !waits || isPermanent(err) || !timeutil.Sleep(ctx.Done(), backoff.Delay(n-1)) {
			return fmt.Errorf("%s %s: %w", op, cmp.Or(name, "the prefix"), err)
		}
	}
}

func isPermanent(err error) bool {
	final := []error{ErrNotFound, ErrDenied, ErrRejected, ErrCorrupt, ErrNoEncryptionKey, ErrWrongEncryptionKey}
	_, ofBody := errors.AsType[bodyError](err)
	return ofBody || slices.ContainsFunc(final, func(e error) bool { return errors.Is(err, e) })
}

func (c *Client) try(ctx context.Context, op Op, request func(*attempt) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := c.slots[op].Acquire(ctx); err != nil {
		return err
	}
	defer c.slots[op].Release()
	began, a := time.Now(), beginAttempt(ctx, c.o.Timeout)
	err := a.end(request(a))
	if ctx.Err() != nil && err != nil {
		return ctx.Err() // cancelled by the caller, so not a store error for the metrics
	}
	c.o.Metrics.observe(op, time.Since(began), a.bytes, err)
	return err
}
