package storage

import (
	"errors"
	"os"
	"testing"

	"github.com/karstlog/karst/internal/vfs"
)

const testDir = "/logs/t-0"

// newDisk is a disk in memory with a log directory on it.
func newDisk(seed uint64) *vfs.Mem {
	m := vfs.NewMem(seed)
	if err := errors.Join(m.MkdirAll("/logs", 0o755), m.SyncDir("/")); err != nil {
		panic(err)
	}
	return m
}

func slurp(t testing.TB, fsys vfs.FS, name string) string {
	t.Helper()
	b, err := readFile(fsys, name, 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func listed(t testing.TB, fs vfs.FS) []string {
	t.Helper()
	entries, err := fs.ReadDir(testDir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func contents(t testing.TB, fs vfs.FS, name string) []byte {
	t.Helper()
	p, err := readWhole(fs, testDir+"/"+name)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// put replaces a file, synced.
func put(t testing.TB, fs vfs.FS, name string, p []byte) {
	t.Helper()
	if err := writeSynced(fs, testDir+"/"+name, p); err != nil {
		t.Fatal(err)
	}
}

func flip(t testing.TB, fs vfs.FS, name string, at int64, bit int) {
	t.Helper()
	f, err := fs.OpenFile(testDir+"/"+name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	_, rerr := f.ReadAt(b[:], at)
	b[0] ^= 1 << bit
	_, werr := f.WriteAt(b[:], at)
	if err := errors.Join(rerr, werr, f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}
