package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// stepsFS records the calls that make a replaced file durable.
type stepsFS struct {
	FS
	steps     []string
	renameErr error
}

type stepsFile struct {
	File
	of *stepsFS
}

func (s *stepsFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := s.FS.OpenFile(name, flag, perm)
	s.steps = append(s.steps, "create "+perm.String())
	return stepsFile{f, s}, err
}

func (f stepsFile) Sync() error {
	f.of.steps = append(f.of.steps, "sync")
	return f.File.Sync()
}

func (s *stepsFS) Rename(from, to string) error {
	s.steps = append(s.steps, "rename")
	if s.renameErr != nil {
		return s.renameErr
	}
	return s.FS.Rename(from, to)
}

func (s *stepsFS) SyncDir(name string) error {
	s.steps = append(s.steps, "sync "+filepath.Base(name))
	return s.FS.SyncDir(name)
}

func TestWriteUserFileIsDurableAndSetsMode(t *testing.T) {
	home := t.TempDir()
	path := filepath.Join(home, "keys", "ca")
	for _, c := range []struct {
		perm fs.FileMode
		want []string
	}{
		{0o644, []string{"create -rw-r--r--", "sync", "rename", "sync " + filepath.Base(home), "sync keys"}},
		{0o600, []string{"create -rw-------", "sync", "rename", "sync keys"}},
	} {
		disk := &stepsFS{FS: OS()}
		if err := writeUserFile(disk, path, []byte("text"), c.perm, 0o700); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(disk.steps, c.want) {
			t.Errorf("steps %q, want %q", disk.steps, c.want)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != c.perm {
			t.Errorf("the file is %v (%v), want mode %v", info, err, c.perm)
		}
	}

	disk := &stepsFS{FS: OS(), renameErr: errors.New("refused")}
	if err := writeUserFile(disk, path, []byte("secret"), 0o600, 0o700); err != disk.renameErr {
		t.Fatalf("with a failing rename: %v", err)
	}
	left, _ := os.ReadDir(filepath.Dir(path))
	if text, _ := os.ReadFile(path); string(text) != "text" || len(left) != 1 {
		t.Errorf("a failure leaves the content %q and the files %v", text, left)
	}
}
