//go:build unix

package vfs

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestReadSmallReturnsWholeFileOrNothing(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "f")
	for size, small := range map[int]bool{0: true, 43: true, 1024: true, 1025: false} {
		want := bytes.Repeat([]byte("x"), size)
		if err := os.WriteFile(path, want, 0o600); err != nil {
			t.Fatal(err)
		}
		// Callers interpret nil as a missing file.
		if got, ok := ReadSmall(OS(), path); ok != small || ok && (got == nil || !bytes.Equal(got, want)) {
			t.Errorf("%d bytes: got %d, %v", size, len(got), ok)
		}
	}
	for _, path := range []string{dir, filepath.Join(dir, "missing")} {
		if _, ok := ReadSmall(OS(), path); ok {
			t.Errorf("%s was read", path)
		}
	}
}
