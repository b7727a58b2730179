// Package objstoretest provides an in-memory object store for tests, and the contract tests that
// every store must pass. The store counts requests, and can make them fail, hang or take effect
// late. Package s3test serves the same faults over HTTP, for tests of whole brokers.
package objstoretest

import (
	"bytes"
	"context"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/archive/objstore"
)

// MemoryStore is an objstore.Store that tries each request once. It works in a synctest bubble.
type MemoryStore struct {
	*objstore.Client
	*FaultInjector
	mu      sync.Mutex
	objects map[string][]byte
}

// NewMemoryStore returns an empty store.
func NewMemoryStore() *MemoryStore {
	m := &MemoryStore{FaultInjector: &FaultInjector{}, objects: map[string][]byte{}}
	m.Client = objstore.New(m.Backend(), objstore.Options{Attempts: 1})
	return m
}

// Backend returns the store's backend, so that a test can make another client for the same objects,
// for example with encryption keys or retries.
func (m *MemoryStore) Backend() objstore.Backend { return backend{m} }

// ObjectNames returns the names of all objects as they are stored, sorted. Like RawObject and
// SetRawObject, it is not counted as a request and meets no fault.
func (m *MemoryStore) ObjectNames() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.objects))
}

// RawObject returns a copy of an object as it is stored, or nil.
func (m *MemoryStore) RawObject(name string) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return bytes.Clone(m.objects[name])
}

// SetRawObject replaces an object; nil removes it.
func (m *MemoryStore) SetRawObject(name string, content []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.objects[name] = content
	if content == nil {
		delete(m.objects, name)
	}
}

type backend struct{ m *MemoryStore }

func (b backend) Put(ctx context.Context, name string, body objstore.Body) error {
	content, err := io.ReadAll(body.Open())
	if err != nil {
		return err
	}
	return b.m.Do(ctx, Request{Op: objstore.OpPut, Name: name}, func() int64 {
		b.m.SetRawObject(name, content)
		return int64(len(content))
	})
}

func (b backend) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	var content []byte
	err := b.m.Do(ctx, Request{Op: objstore.OpGet, Name: name}, func() int64 {
		b.m.mu.Lock()
		defer b.m.mu.Unlock()
		content = b.m.objects[name]
		content = content[min(offset, int64(len(content))):]
		if length >= 0 {
			content = content[:min(length, int64(len(content)))]
		}
		return int64(len(content))
	})
	if err != nil {
		return nil, 0, err
	} else if content == nil {
		return nil, 0, objstore.ErrNotFound
	}
	return io.NopCloser(bytes.NewReader(content)), int64(len(content)), nil
}

// List returns the objects in reverse order, to catch callers that rely on a sorted listing.
func (b backend) List(ctx context.Context, dir, _ string) (page []objstore.Object, next string, err error) {
	var found []objstore.Object
	err = b.m.Do(ctx, Request{Op: objstore.OpList, Name: dir}, func() int64 {
		b.m.mu.Lock()
		defer b.m.mu.Unlock()
		for _, name := range slices.Backward(slices.Sorted(maps.Keys(b.m.objects))) {
			if strings.HasPrefix(name, dir) {
				found = append(found, objstore.Object{Name: name, Size: int64(len(b.m.objects[name]))})
			}
		}
		return 0
	})
	if err != nil {
		return nil, "", err
	}
	return found, "", nil
}

// ListAfter returns sorted pages of 1,000 objects, as S3 does.
func (b backend) ListAfter(ctx context.Context, dir, after string) (page []objstore.Object, next string, err error) {
	if page, _, err = b.List(ctx, dir, ""); err != nil {
		return nil, "", err
	}
	slices.Reverse(page)
	page = slices.DeleteFunc(page, func(o objstore.Object) bool { return o.Name <= after })
	if len(page) > pageObjects {
		return page[:pageObjects], "more", nil
	}
	return page, "", nil
}

const pageObjects = 1000

func (b backend) Delete(ctx context.Context, names []string) error {
	return b.m.Do(ctx, Request{Op: objstore.OpDelete, Name: names[0]}, func() int64 {
		for _, name := range names {
			b.m.SetRawObject(name, nil)
		}
		return 0
	})
}
