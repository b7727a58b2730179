// Package objstore stores named, immutable objects in a directory or an S3 bucket.
//
// A Backend makes single requests to one kind of store. A Client turns a Backend into a Store, by
// adding timeouts, retries, limits on concurrent requests, encryption and metrics. Package provider
// builds both from a broker's settings.
package objstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
)

// Store is the object store as tiering, backup and restore use it. Names are relative to the
// store's prefix, and their parts are separated by slashes. Sizes and offsets refer to the plain
// content, even if the object is encrypted.
//
// Every method ends when ctx does, and has a deadline and retries of its own. It keeps no buffer or
// reader of the caller's after it has returned.
type Store interface {
	// Put writes a whole object, which is durable when Put returns nil. After an error the object
	// may still appear, even much later, but never in part. If reading body fails, Put returns that
	// error, wrapped.
	Put(ctx context.Context, name string, body Body) error
	// Get reads a whole object.
	Get(ctx context.Context, name string) ([]byte, error)
	// GetRange fills p with the object's bytes from offset on. If the object is too short, the
	// error is ErrCorrupt.
	GetRange(ctx context.Context, name string, offset int64, p []byte) error
	// KeyOf returns the id of the key that an encrypted object needs. It works without that key.
	KeyOf(ctx context.Context, name string) (id string, err error)
	// List calls the function each for the objects below dir, in any order. dir is empty or ends in
	// a slash. The function may use the store, and an error from it ends the listing.
	List(ctx context.Context, dir string, each func(Object) error) error
	// ListAfter returns one page of the objects below dir whose names follow after, sorted by name.
	// after may be any text. more indicates that further objects follow the page.
	ListAfter(ctx context.Context, dir, after string) (page []Object, more bool, err error)
	// DeleteListed removes any number of objects that a listing returned. A missing object is not
	// an error.
	DeleteListed(ctx context.Context, listed ...Object) error
	// Delete is DeleteListed for a few names. It reads from each object to learn how it is stored.
	Delete(ctx context.Context, names ...string) error
}

// Body is the content of an upload.
type Body struct {
	Size int64
	// Open returns a reader of exactly Size bytes. It is called once for the checksum and again for
	// each attempt, and must give the same bytes every time. So apply a rate limit before Put: in
	// the reader it would count the bytes several times.
	Open func() io.Reader
}

// BytesBody is a Body in memory.
func BytesBody(b []byte) Body {
	return Body{Size: int64(len(b)), Open: func() io.Reader { return bytes.NewReader(b) }}
}

// Object is an entry of a listing.
type Object struct {
	Name      string
	Size      int64
	Encrypted bool // the object is stored encrypted, under a different name
}

// These errors are permanent, so a retry does not help. Test for them with errors.Is. Any other
// error may be temporary.
var (
	ErrNotFound = errors.New("no such object")
	ErrDenied   = errors.New("access denied")
	// ErrRejected means that the store does not accept requests with the current configuration:
	// there is no such bucket, the region is wrong, or the certificate is not trusted.
	ErrRejected           = errors.New("request rejected")
	ErrCorrupt            = errors.New("the object is corrupt")
	ErrNoEncryptionKey    = errors.New("the object is encrypted, and karst.store.key is not set")
	ErrWrongEncryptionKey = errors.New("the object is encrypted with a key that is not in karst.store.key")
	// ErrColdStorage means that the object is in an archive storage class. It wraps ErrDenied, but
	// concerns one object and not the credentials.
	ErrColdStorage = fmt.Errorf("%w: the object is in an archive storage class and must be restored from it first", ErrDenied)
)

// ErrThrottled is the temporary error with which a store asks for fewer requests.
var ErrThrottled = errors.New("the object store throttles requests")

// Op is a kind of request, as errors and metrics name it.
type Op string

// The kinds of request.
const (
	OpPut    Op = "put"
	OpGet    Op = "get"
	OpList   Op = "list"
	OpDelete Op = "delete"
)

// Backend is the driver for one kind of object store, such as S3. Each call makes one attempt,
// without retries, and returns when ctx ends at the latest.
type Backend interface {
	Put(ctx context.Context, name string, body Body) error
	// Open reads up to length bytes of an object from offset on, or all the rest if length is
	// negative. n is the number of bytes that r has, which is 0 if offset is beyond the object's
	// end.
	Open(ctx context.Context, name string, offset, length int64) (r io.ReadCloser, n int64, err error)
	// List returns one page of a listing, and the token for the next page. Pass an empty token for
	// the first page. next is empty after the last page.
	List(ctx context.Context, dir, token string) (page []Object, next string, err error)
	// Delete removes at most MaxDeleteBatchSize objects.
	Delete(ctx context.Context, names []string) error
}

// MaxDeleteBatchSize is S3's limit on the names in one request.
const MaxDeleteBatchSize = 1000
