// Package fileowner keeps a broker's directories usable after root has run a command in them.
//
// A broker runs as its own user, and operators run repair commands with sudo. When such a command
// ends, even with an error, each file that it created gets the user and group of the directory that
// contains it. Files that root owned before the command are not changed.
//
// Switching to the directory's owner before running the command would be simpler. But a command
// also reads files that this user may not be able to read: a password file, Kafka's logs, or the
// files of a broker that has always run as root.
package fileowner

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// fileStat holds a file's owner, inode number and link count.
type fileStat struct {
	uid, gid int
	inode    uint64
	links    uint64
}

// fileID identifies a file. The inode distinguishes it from another file that has replaced it at
// the same path.
type fileID struct {
	path  string
	inode uint64
}

// Tracker records which files root owned in a set of directories before a command wrote to them.
// The zero value tracks nothing.
type Tracker struct {
	dirs   map[string]bool
	before map[fileID]bool
}

// TrackDirs starts tracking dirs, which need not exist yet. It must be called before the command
// writes to them. It does nothing unless the process runs as root.
func (w *Tracker) TrackDirs(dirs ...string) {
	if os.Geteuid() != 0 {
		return
	}
	if w.dirs == nil {
		w.dirs, w.before = map[string]bool{}, map[fileID]bool{}
	}
	for _, dir := range dirs {
		dir = resolveRoot(dir)
		if w.dirs[dir] {
			continue
		}
		w.dirs[dir] = true
		// RestoreOwner encounters the same errors, and reports them.
		_ = walk(dir, func(_ *os.Root, _ string, f fileID, _ fileStat) error {
			w.before[f] = true
			return nil
		})
	}
}

// RestoreOwner changes the owner of each file that root has created since TrackDirs to the owner of
// its directory.
func (w *Tracker) RestoreOwner() error {
	var errs []error
	for dir := range w.dirs {
		err := walk(dir, func(parent *os.Root, name string, f fileID, to fileStat) error {
			if w.before[f] || to.uid == 0 {
				return nil
			}
			return parent.Lchown(name, to.uid, to.gid)
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("failed to change the owner of the new files in %s to the directory's "+
				"owner: %w", dir, err))
		}
	}
	return errors.Join(errs...)
}

// resolveRoot returns the absolute path of a directory, with symbolic links resolved. If the
// directory does not exist, it returns the topmost directory that must be created for it.
func resolveRoot(dir string) string {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	missing := ""
	for ; dir != filepath.Dir(dir); dir, missing = filepath.Dir(dir), filepath.Base(dir) {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil {
			return filepath.Join(resolved, missing)
		}
	}
	return filepath.Join(dir, missing)
}

// visitor is called with a file that root owns, and with the owner of the directory that contains
// it.
type visitor func(parent *os.Root, name string, f fileID, ofParent fileStat) error

// walk visits the files that root owns at and below path, each directory before its contents. Below
// path, it does not enter a directory that remains owned by root. A directory's owner controls
// where the links in it lead, so walk does not follow symbolic links, and skips files that have
// more than one hard link.
func walk(path string, visit visitor) error {
	parent, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer func() { _ = parent.Close() }() // it holds no data
	return ignoreNotExist(walkEntry(parent, path, true, visit))
}

func walkEntry(parent *os.Root, path string, isTop bool, visit visitor) error {
	name := filepath.Base(path)
	info, err := parent.Lstat(name)
	if err != nil {
		return err
	}
	if id := statOf(info); id.uid == 0 && (info.IsDir() || id.links == 1) {
		ofParent, err := parent.Stat(".")
		if err == nil {
			err = visit(parent, name, fileID{path, id.inode}, statOf(ofParent))
		}
		if err == nil {
			info, err = parent.Lstat(name)
		}
		if err != nil {
			return err
		}
	}
	if !info.IsDir() || !isTop && statOf(info).uid == 0 {
		return nil
	}
	dir, err := parent.OpenRoot(name)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // it holds no data
	entries, err := fs.ReadDir(dir.FS(), ".")
	for _, e := range entries {
		err = cmp.Or(err, ignoreNotExist(walkEntry(dir, filepath.Join(path, e.Name()), false, visit)))
	}
	return err
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// OwnedByOtherUser reports whether a file, or the symbolic link at its path, belongs to neither
// this process's user nor root.
func OwnedByOtherUser(path string) bool {
	foreign := func(info fs.FileInfo, err error) bool {
		return err == nil && statOf(info).uid != 0 && statOf(info).uid != os.Geteuid()
	}
	return foreign(os.Lstat(path)) || foreign(os.Stat(path))
}
