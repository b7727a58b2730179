package vfs

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// WriteAtomic replaces the file path with b. It writes and syncs a temporary file in the same
// directory, renames it, and syncs the directory. After a crash the file has either its old or its
// new content; if WriteAtomic has returned nil, it has the new content. The caller must be the only
// writer of path.
func WriteAtomic(fsys FS, path string, b []byte) error {
	if err := ReplaceWithoutDirSync(fsys, path, b); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(path))
}

// ReplaceWithoutDirSync is like WriteAtomic, for a caller that syncs the directory itself. Until
// that sync, a crash may restore the old content.
func ReplaceWithoutDirSync(fsys FS, path string, b []byte) error {
	return replace(fsys, path+".tmp", path, b, 0o644)
}

// WriteSynced writes and syncs a file. It is not atomic and does not sync the directory.
func WriteSynced(fsys FS, path string, b []byte) error { return writeSynced(fsys, path, b, 0o644) }

// WriteUserFile is like WriteAtomic, for a file that a command writes to the real file system, such
// as a key or a profile. The file gets exactly the mode perm, and never has a wider one. Several
// commands may write concurrently, so each uses its own temporary file. A missing directory is
// created with dirPerm; for a file that only its owner may read, pass an equally restrictive
// dirPerm.
func WriteUserFile(path string, b []byte, perm, dirPerm fs.FileMode) error {
	return writeUserFile(OS(), path, b, perm, dirPerm)
}

func writeUserFile(fsys FS, path string, b []byte, perm, dirPerm fs.FileMode) error {
	dir, tmp := filepath.Dir(path), path+"."+rand.Text()+".tmp"
	_, missing := fsys.Stat(dir)
	if err := os.MkdirAll(dir, dirPerm); err != nil {
		return err
	}
	if err := replace(fsys, tmp, path, b, perm); err != nil {
		_ = fsys.Remove(tmp) // it may not exist
		return err
	}
	if err := os.Chmod(path, perm); err != nil { // the umask and FS have narrowed it
		return err
	}
	if missing != nil {
		if err := SyncDirIfPossible(fsys, filepath.Dir(dir)); err != nil {
			return err
		}
	}
	return SyncDirIfPossible(fsys, dir)
}

// SyncDirIfPossible is like SyncDir, but succeeds on a file system that cannot sync a directory, as
// on Windows, SMB and some FUSE file systems.
func SyncDirIfPossible(fsys FS, dir string) error {
	err := fsys.SyncDir(dir)
	if runtime.GOOS == "windows" || errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

func replace(fsys FS, tmp, path string, b []byte, perm fs.FileMode) error {
	if err := writeSynced(fsys, tmp, b, perm); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Base(path), err)
	}
	return fsys.Rename(tmp, path)
}

func writeSynced(fsys FS, path string, b []byte, perm fs.FileMode) error {
	f, err := fsys.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}
