package storage

import (
	"errors"
	"io"
	"os"
	"testing"

	"github.com/karstlog/karst/internal/vfs"
)

const Dir = "/logs/t-0"

// NewDisk is a disk in memory with a log directory on it.
func NewDisk(seed uint64) *vfs.Mem {
	m := vfs.NewMem(seed)
	if err := errors.Join(m.MkdirAll("/logs", 0o755), m.SyncDir("/")); err != nil {
		panic(err)
	}
	return m
}

func ReadFile(t testing.TB, fsys vfs.FS, name string) string {
	t.Helper()
	f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<30))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
