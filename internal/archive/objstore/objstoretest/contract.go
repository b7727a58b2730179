package objstoretest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/karstlog/karst/internal/archive/objstore"
)

// RandomBytes returns n pseudorandom bytes that depend only on seed.
func RandomBytes(seed byte, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return b
}

// RunContractTests tests that a store fulfils the contract of objstore.Store. The store must be
// empty. The parameter many is the number of objects for the test of listings.
func RunContractTests(t *testing.T, s objstore.Store, many int) {
	t.Run("contents and ranges", func(t *testing.T) { contents(t, s) })
	t.Run("failing bodies", func(t *testing.T) { failingBodies(t, s) })
	t.Run("list and delete", func(t *testing.T) { listAndDelete(t, s, many) })
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func contents(t *testing.T, s objstore.Store) {
	const k = 64 << 10
	for _, size := range []int{0, 1, k - 1, k, k + 1, 5*k + 7} {
		name, want := fmt.Sprintf("a/b-_/%d.piece", size), RandomBytes(1, size)
		must(t, s.Put(t.Context(), name, objstore.BytesBody(want)))
		if got, err := s.Get(t.Context(), name); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has %d other bytes, or %v", name, len(got), err)
		}
		for _, r := range [][2]int{
			{0, 1}, {0, size}, {size / 2, size}, {k - 1, k + 1}, {k, 2 * k}, {size, size + 1}, {0, size + 1}, {9 * k, 10 * k},
		} {
			got := make([]byte, r[1]-r[0])
			switch err := s.GetRange(t.Context(), name, int64(r[0]), got); {
			case r[1] > size && !errors.Is(err, objstore.ErrCorrupt):
				t.Errorf("%v is beyond the end of %s, and the error is %v", r, name, err)
			case r[1] <= size && (err != nil || !bytes.Equal(got, want[r[0]:r[1]])):
				t.Errorf("%v of %s has other bytes, or %v", r, name, err)
			}
		}
	}
	for _, text := range []string{"first", "second"} {
		must(t, s.Put(t.Context(), "owner", objstore.BytesBody([]byte(text))))
		if got, err := s.Get(t.Context(), "owner"); string(got) != text {
			t.Errorf("owner is %q, %v; want %q", got, err, text)
		}
	}
	if err := s.GetRange(t.Context(), "a/none.piece", 3, make([]byte, 1)); !errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("a missing object: %v", err)
	}
}

func failingBodies(t *testing.T, s objstore.Store) {
	content, broken := RandomBytes(2, 100_000), errors.New("bad checksum")
	for name, open := range map[string]func() io.Reader{
		"short":     func() io.Reader { return bytes.NewReader(content[1:]) },
		"long":      func() io.Reader { return io.MultiReader(bytes.NewReader(content), bytes.NewReader(content)) },
		"in-middle": func() io.Reader { return io.MultiReader(bytes.NewReader(content[:9]), iotest.ErrReader(broken)) },
		"at-end":    func() io.Reader { return io.MultiReader(bytes.NewReader(content), iotest.ErrReader(broken)) },
	} {
		err := s.Put(t.Context(), name+".piece", objstore.Body{Size: int64(len(content)), Open: open})
		if err == nil || len(name) > len("short") && !errors.Is(err, broken) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := s.Get(t.Context(), name+".piece"); !errors.Is(err, objstore.ErrNotFound) {
			t.Errorf("%s left an object: %v", name, err)
		}
	}
}

func listAndDelete(t *testing.T, s objstore.Store, many int) {
	want, names := map[string]int64{}, []string{"topics/none.piece"}
	for i := range many {
		// When names are sorted, t-1 comes between t and t/0, which can confuse a listing by
		// directories.
		name := fmt.Sprintf("topics/%s/%d/%d.catalog", []string{"t", "t-1", "u"}[i%3], i%7, i)
		want[name], names = int64(i%5), append(names, name)
		must(t, s.Put(t.Context(), name, objstore.BytesBody(make([]byte, i%5))))
	}
	must(t, s.Put(t.Context(), "topics2/other.piece", objstore.BytesBody([]byte("x"))))
	list := func(dir string) map[string]int64 {
		got := map[string]int64{}
		must(t, s.List(t.Context(), dir, func(o objstore.Object) error {
			if _, twice := got[o.Name]; twice {
				t.Errorf("%s is listed twice", o.Name)
			}
			got[o.Name] = o.Size
			return nil
		}))
		return got
	}
	if got := list("topics/"); !maps.Equal(got, want) {
		t.Errorf("%d objects are listed, or with other sizes; want %d", len(got), len(want))
	}
	var paged []string
	for after, more := "topics/t/", true; more; after = paged[len(paged)-1] + "~" {
		var page []objstore.Object
		var err error
		page, more, err = s.ListAfter(t.Context(), "topics/", after)
		must(t, err)
		for _, o := range page {
			paged = append(paged, o.Name)
		}
	}
	later := slices.DeleteFunc(slices.Sorted(maps.Keys(want)), func(name string) bool { return name < "topics/t/" })
	if !slices.Equal(paged, later) {
		t.Errorf("%d objects are listed after a name, or out of order; want %d", len(paged), len(later))
	}
	must(t, s.Delete(t.Context(), names...))
	if left, all := list("topics/"), list(""); len(left) != 0 || all["topics2/other.piece"] != 1 {
		t.Errorf("after the deletion there are %v", all)
	}
}
