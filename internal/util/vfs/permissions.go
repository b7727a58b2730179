package vfs

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// otherUsersPerm holds the permission bits that OS clears on every new file and directory, whatever
// the caller and the umask allow. Otherwise any local user could read records without
// authenticating. The group's permissions are kept, because backups and Kubernetes volumes rely on
// them. Existing files keep their mode.
const otherUsersPerm fs.FileMode = 0o007

// OthersCanRead reports whether every user of this machine can read a file. With patterns, path is
// a directory, each pattern matches the names of one level below it, and one readable file is
// enough.
func OthersCanRead(path string, patterns ...string) bool {
	path, err := filepath.Abs(path)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	for dir := path; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if !hasPermissionBit(filepath.Dir(dir), 0o001) {
			return false
		}
	}
	return err == nil && anyReadable(path, patterns)
}

func anyReadable(path string, patterns []string) bool {
	if len(patterns) == 0 {
		return hasPermissionBit(path, 0o004)
	}
	if !hasPermissionBit(path, 0o001) {
		return false
	}
	entries, _ := os.ReadDir(path) // it may be a file, or gone
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		matches, _ := filepath.Match(patterns[0], e.Name()) // a malformed pattern matches nothing
		return matches && anyReadable(filepath.Join(path, e.Name()), patterns[1:])
	})
}

func hasPermissionBit(path string, bit fs.FileMode) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&bit != 0
}
