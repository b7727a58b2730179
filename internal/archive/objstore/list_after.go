package objstore

import (
	"context"
	"slices"
	"strings"
)

// ListAfterBackend is a Backend that can begin a listing at any name. next is empty after the last
// page.
type ListAfterBackend interface {
	ListAfter(ctx context.Context, dir, after string) (page []Object, next string, err error)
}

// ListAfter implements Store. It takes one request if the backend is a ListAfterBackend. Otherwise,
// and with a server that does not sort its listings or ignores where they should begin, it lists
// all of dir. It compares the names as they are stored, so after should not end within a name's
// extension.
func (c *Client) ListAfter(ctx context.Context, dir, after string) (page []Object, more bool, err error) {
	byName := func(a, b Object) int { return strings.Compare(a.Name, b.Name) }
	if seeker, ok := c.backend.(ListAfterBackend); ok {
		var next string
		if err := c.do(ctx, OpList, dir, func(a *attempt) (err error) {
			page, next, err = seeker.ListAfter(a.ctx, dir, max(dir, after))
			return err
		}); err != nil {
			return nil, false, err
		}
		seeks := slices.IsSortedFunc(page, byName) && (len(page) == 0 || page[0].Name > after)
		if page = plainObjects(page); seeks && (len(page) > 0 || next == "") {
			return page, next != "", nil
		}
	}
	page = nil
	err = c.List(ctx, dir, func(o Object) error {
		if o.Name > after {
			page = append(page, o)
		}
		return nil
	})
	slices.SortFunc(page, byName)
	return page, false, err
}

// plainObjects turns a backend's page into what a Store lists: only valid names, and the plain
// names and sizes of encrypted objects.
func plainObjects(page []Object) []Object {
	page = slices.DeleteFunc(page, func(o Object) bool { return !isValidName(o.Name) })
	for i, o := range page {
		if name, encrypted := plainName(o.Name); encrypted {
			page[i] = Object{Name: name, Size: plainSize(o.Size), Encrypted: true}
		}
	}
	return page
}
