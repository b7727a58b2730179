package vfs

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
)

func openOS(t *testing.T, name string, flag int) File {
	t.Helper()
	f, err := OS().OpenFile(name, flag|os.O_CREATE, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

func TestSyncPrefixLeavesNoDirtyPage(t *testing.T) {
	const n = 2<<20 + 1
	name := filepath.Join(t.TempDir(), "f")
	f := openOS(t, name, os.O_RDWR)
	if _, err := f.WriteAt(make([]byte, 3*n), 0); err != nil {
		t.Fatal(err)
	}
	if supported, err := openOS(t, name, os.O_RDONLY).SyncPrefix(n); supported || err != nil {
		t.Errorf("read-only file: supported %t, %v; want it unsupported", supported, err)
	}
	supported, err := f.SyncPrefix(n)
	kind := f.(*osFile).fsType()
	if want := kind == unix.EXT4_SUPER_MAGIC || kind == unix.XFS_SUPER_MAGIC; err != nil || supported != want {
		t.Fatalf("file system %#x: supported %t, %v; want %t", kind, supported, err, want)
	}
	var pages unix.Cachestat_t
	if !supported || unix.Cachestat(uint(f.OSFile().Fd()), &unix.CachestatRange{Len: n}, &pages, 0) != nil {
		t.Skip("needs ext4 or XFS, and cachestat(2) of Linux 6.5")
	}
	if pages.Dirty+pages.Writeback > 0 {
		t.Errorf("pages of the prefix: %+v", pages)
	}
}

func TestWriteBackAndPrefetchStayWithinRange(t *testing.T) {
	const n = 4 << 20
	f := openOS(t, filepath.Join(t.TempDir(), "f"), os.O_RDWR)
	if !f.PreallocationHelps() {
		t.Skip("needs ext4 or XFS")
	}
	if _, err := f.WriteAt(make([]byte, 2*n), 0); err != nil {
		t.Fatal(err)
	}
	if err := f.WriteBack(n, n); err != nil {
		t.Fatal(err)
	}
	var pages unix.Cachestat_t
	_ = unix.Cachestat(uint(f.OSFile().Fd()), &unix.CachestatRange{Off: n}, &pages, 0) // needs Linux 6.5
	if pages.Dirty+pages.Writeback > 0 {
		t.Errorf("pages of the range: %+v", pages)
	}
	testkit.Eventually(t, "the eviction", func() bool { f.Evict(n, n); return f.CachedUntil(1, 2*n) == n && !f.Cached(n+n/4) })
	f.Prefetch(n, n/4)
	testkit.Eventually(t, "the prefetch", func() bool { return f.CachedUntil(1, 2*n) == n+n/4 })
}
