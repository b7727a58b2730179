package logtest

import (
	"errors"
	"os"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func ListFiles(t testing.TB, fs vfs.FS) []string {
	t.Helper()
	entries, err := fs.ReadDir(fixture.PartitionDir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func ReadFile(t testing.TB, fs vfs.FS, name string) []byte {
	t.Helper()
	p, err := files.ReadIfExists(fs, fixture.PartitionDir+"/"+name)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// WriteFile replaces a file in the partition's directory and syncs it.
func WriteFile(t testing.TB, fs vfs.FS, name string, p []byte) {
	t.Helper()
	if err := vfs.WriteSynced(fs, fixture.PartitionDir+"/"+name, p); err != nil {
		t.Fatal(err)
	}
}

func FlipBit(t testing.TB, fs vfs.FS, name string, at int64, bit int) {
	t.Helper()
	f, err := fs.OpenFile(fixture.PartitionDir+"/"+name, os.O_RDWR, 0)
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
