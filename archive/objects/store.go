// Package objects keeps named, immutable objects in a directory or a bucket.
//
// A Backend makes one request at a time to one kind of store. A Client makes a Store of it: it adds
// deadlines, retries, limits on concurrent requests, encryption and metrics. Package open builds
// both from a broker's settings.
package objects

import (
	"bytes"
	"context"
	"errors"
	"io"
)

// Store is what tiering, backup and restore see of a store. Names are relative to its prefix and
// separated by slashes. Sizes and offsets are those of the content, also if it is encrypted.
//
// Every method ends when ctx does, and has a deadline and retries of its own. It keeps no buffer or
// reader of the caller's after it has returned.
type Store interface {
	// Put writes a whole object, which is durable when Put returns nil. After an error the object may
	// still appear, even much later, but never a part of it. An error of body is returned, wrapped.
	Put(ctx context.Context, name string, body Body) error
	// Get reads a whole object.
	Get(ctx context.Context, name string) ([]byte, error)
	// GetRange fills p from offset on. An object that ends earlier is ErrDamaged.
	GetRange(ctx context.Context, name string, offset int64, p []byte) error
	// List calls each for the objects below dir, which is empty or ends in a slash, in any order. each
	// may use the store; its error ends the listing.
	List(ctx context.Context, dir string, each func(Object) error) error
	// Delete removes any number of objects, in batches. A missing one is no error.
	Delete(ctx context.Context, names ...string) error
}

// Body is the content of an upload.
type Body struct {
	Size int64
	// Open returns a reader of exactly Size bytes. It is called for the checksum and for each attempt,
	// and must give the same bytes every time. So a rate limit belongs before Put, not in the reader.
	Open func() io.Reader
}

// Bytes is a Body in memory.
func Bytes(b []byte) Body {
	return Body{Size: int64(len(b)), Open: func() io.Reader { return bytes.NewReader(b) }}
}

// Object is an entry of a listing.
type Object struct {
	Name string
	Size int64
}

// The errors that no retry mends; test for them with errors.Is. Any other error may pass.
var (
	ErrNotFound = errors.New("no such object")
	ErrDenied   = errors.New("access denied")
	// ErrRefused is a request that the store does not accept as configured: there is no such bucket,
	// the region is wrong, or the certificate is not trusted.
	ErrRefused  = errors.New("request refused")
	ErrDamaged  = errors.New("the object is damaged")
	ErrNoKey    = errors.New("the object is encrypted, and karst.store.key is not set")
	ErrWrongKey = errors.New("the object is encrypted with a key that is not in karst.store.key")
)

// Op is a kind of request, as errors and metrics name it.
type Op string

// The kinds of request.
const (
	Put    Op = "put"
	Get    Op = "get"
	List   Op = "list"
	Delete Op = "delete"
)

// Backend is one kind of store. Each call is one attempt, and returns when ctx ends.
type Backend interface {
	Put(ctx context.Context, name string, body Body) error
	// Open reads up to length bytes from offset on, or all of them if length is negative. It returns
	// how many there are, which is 0 beyond the end.
	Open(ctx context.Context, name string, offset, length int64) (r io.ReadCloser, n int64, err error)
	// List returns a page and the token of the next one. The first and the last token are empty.
	List(ctx context.Context, dir, token string) (page []Object, next string, err error)
	// Delete removes at most DeleteBatch objects.
	Delete(ctx context.Context, names []string) error
}

// DeleteBatch is S3's limit on the names in one request.
const DeleteBatch = 1000
