//go:build unix

package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// New files give no permissions to other users, and existing files keep their modes.
func TestNewFilesGiveNoPermissionsToOtherUsers(t *testing.T) {
	dir := t.TempDir()
	old := filepath.Join(dir, "old")
	if err := errors.Join(os.WriteFile(old, nil, 0o644), os.Chmod(old, 0o644),
		OS().MkdirAll(dir+"/a/b", 0o755)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{old, dir + "/new"} {
		f, err := OS().OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
		if err != nil || f.Close() != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]fs.FileMode{"a": 0, "a/b": 0, "new": 0, "old": 0o004} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode()&0o007 != want {
			t.Errorf("%s: %v, %v", name, info.Mode(), err)
		}
	}
}

func TestOthersCanReadRequiresSearchableDirectories(t *testing.T) {
	root, err := os.MkdirTemp("/tmp", "modes") // other users cannot enter the test's own directory
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(root) }) // leftovers are harmless
	logs := root + "/logs"
	path := []string{root, logs, logs + "/t-0", logs + "/t-0/0.log"}
	if err := errors.Join(os.MkdirAll(path[2], 0o755), os.WriteFile(path[3], nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	for _, closed := range append(path, "") {
		for _, p := range path {
			if err := os.Chmod(p, map[bool]fs.FileMode{true: 0o750, false: 0o755}[p == closed]); err != nil {
				t.Fatal(err)
			}
		}
		want := closed == ""
		if OthersCanRead(logs, "*-*", "*.log") != want || OthersCanRead(path[3]) != want ||
			OthersCanRead(logs, "*", "*.key") {
			t.Errorf("with %q closed, want %t", closed, want)
		}
	}
}
