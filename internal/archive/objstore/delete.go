package objstore

import (
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/internal/util/tasks"
)

// An object is stored under its plain or its encrypted name. Deleting both would be simplest, but a
// bucket with versioning keeps a delete marker even for a name that never existed.

// PerObjectDeleter is a Backend that may need a request for each name that it deletes. Each then
// has its own timeout and retries.
type PerObjectDeleter interface{ DeletesSingly() bool }

// DeleteListed implements Store.
func (c *Client) DeleteListed(ctx context.Context, listed ...Object) error {
	var stored []string
	for _, o := range listed {
		if err := c.checkRequest(OpDelete, o.Name); err != nil {
			return err
		}
		stored = append(stored, storedName(o.Name, o.Encrypted))
	}
	size := MaxDeleteBatchSize
	if b, ok := c.backend.(PerObjectDeleter); ok && b.DeletesSingly() {
		size = 1
	}
	batches := slices.Collect(slices.Chunk(stored, size))
	return tasks.RunParallelUntilError(listDeleteSlots-1, len(batches), func(i int) error { // one slot stays free for listings
		return c.do(ctx, OpDelete, batches[i][0], func(a *attempt) error { return c.backend.Delete(a.ctx, batches[i]) })
	})
}

// Delete implements Store.
func (c *Client) Delete(ctx context.Context, names ...string) error {
	var forms []Object
	for _, name := range names {
		if err := c.checkRequest(OpDelete, name); err != nil {
			return err
		}
		forms = append(forms, Object{Name: name})
		if isEncryptable(name) {
			forms = append(forms, Object{Name: name, Encrypted: true})
		}
	}
	tasks.RunParallel(readSlots/4, len(forms), func(i int) {
		if c.isMissing(ctx, forms[i]) {
			forms[i] = Object{}
		}
	})
	return c.DeleteListed(ctx, slices.DeleteFunc(forms, func(o Object) bool { return o == Object{} })...)
}

// isMissing reports whether the store confirms that it has no such object.
func (c *Client) isMissing(ctx context.Context, o Object) bool {
	return errors.Is(c.try(ctx, OpGet, func(a *attempt) error {
		r, _, err := a.open(c.backend, storedName(o.Name, o.Encrypted), 0, 1)
		if err == nil {
			r.close()
		}
		return err
	}), ErrNotFound)
}
