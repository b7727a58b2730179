package gc

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
)

var errUnavailable = errors.New("the store is away")

// store is the simulated object store as a controller sees it. Random events happen before each
// request, except before requests that are made in parallel, so that a seed always gives the same
// run.
type store struct{ *world }

func (s store) Put(_ context.Context, name string, body objstore.Body) (err error) {
	s.objects[name], err = io.ReadAll(body.Open())
	return err
}

func (s store) Get(_ context.Context, name string) ([]byte, error) {
	// No events happen before the owner object is read: a restore that began just then could lose a
	// backup that has expired.
	if strings.HasPrefix(name, archive.BackupsPrefix) {
		s.interfere()
	}
	return s.read(name)
}

func (s store) read(name string) ([]byte, error) {
	if err := s.unreadable[name]; err != nil {
		return nil, err
	} else if s.objects[name] == nil {
		return nil, objstore.ErrNotFound
	}
	return s.objects[name], nil
}

func (s store) GetRange(_ context.Context, name string, offset int64, p []byte) error {
	object, err := s.read(name)
	if err == nil {
		copy(p, object[offset:])
	}
	return err
}

// List is unordered and stale: it may show deleted objects, and omit objects that were written
// under the current controller. Objects from before that controller's term are always listed.
func (s store) List(_ context.Context, dir string, each func(objstore.Object) error) error {
	s.interfere()
	names := slices.Sorted(maps.Keys(s.objects))
	if s.faults {
		names = slices.DeleteFunc(names, func(name string) bool { return s.fresh[name] && s.chance(4) })
		names = append(names, s.removed[max(0, len(s.removed)-5):]...)
	}
	s.rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names {
		if !strings.HasPrefix(name, dir) {
			continue
		}
		if err := each(objstore.Object{Name: name, Size: int64(len(s.objects[name]))}); err != nil {
			return err
		}
		if s.faults && s.chance(300) {
			return errUnavailable
		}
	}
	s.interfere()
	return nil
}

func (s store) ListAfter(ctx context.Context, dir, after string) (page []objstore.Object, more bool, err error) {
	err = s.List(ctx, dir, func(o objstore.Object) error {
		if o.Name > after {
			page = append(page, o)
		}
		return nil
	})
	slices.SortFunc(page, func(a, b objstore.Object) int { return strings.Compare(a.Name, b.Name) })
	return slices.Compact(page), false, err
}

// Delete may fail, even after deleting some of the objects, and may take effect much later.
func (s store) Delete(_ context.Context, names ...string) error {
	s.checkDeletion(names)
	for _, name := range names {
		s.doomed[name] = true
	}
	if s.faults && s.chance(8) {
		s.lateDeletes = append(s.lateDeletes, names)
		return errUnavailable
	}
	s.interfere()
	if s.faults && s.chance(8) {
		s.remove(names[s.rand.IntN(len(names)):])
		return errUnavailable
	}
	s.remove(names)
	return nil
}

func (s store) DeleteListed(ctx context.Context, listed ...objstore.Object) error {
	var names []string
	for _, o := range listed {
		names = append(names, o.Name)
	}
	return s.Delete(ctx, names...)
}

func (store) KeyOf(context.Context, string) (string, error) { return "", objstore.ErrNotFound }
