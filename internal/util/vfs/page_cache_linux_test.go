package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestEvictedPagesAreNotCached(t *testing.T) {
	f, err := OS().OpenFile(filepath.Join(t.TempDir(), "f"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	const unit = largestFolio
	_, err = f.WriteAt(make([]byte, 2*unit), 0)
	if err := errors.Join(err, f.Sync(), f.Truncate(8*unit)); err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte{1}, 2*unit); err != nil { // dirty, so that nothing else evicts it
		t.Fatal(err)
	}
	f.Evict(0, 2*unit)
	if !f.Cached(2*unit+1) || f.Cached(7*unit) {
		t.Errorf("cached: a written page %t, a hole %t", f.Cached(2*unit+1), f.Cached(7*unit))
	}
	if onDisk := f.PreallocationHelps(); onDisk && f.Cached(unit) { // tmpfs has nowhere else to keep it
		t.Error("an evicted page is cached")
	}
}
