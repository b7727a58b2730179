package storage

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// moveFiles renames a partition's directory file by file: overlayfs cannot rename a directory that
// came with the container image. After an error it moves the files back.
func moveFiles(fsys vfs.FS, from, to string) error {
	if err := errors.Join(fsys.MkdirAll(to, 0o755), fsys.SyncDir(filepath.Dir(to))); err != nil {
		return err
	}
	var moved []string
	err := drainDir(fsys, from, func(name string) error {
		err := fsys.Rename(filepath.Join(from, name), filepath.Join(to, name))
		if err == nil {
			moved = append(moved, name)
		}
		return err
	})
	if err == nil {
		return fsys.SyncDir(to)
	}
	for _, name := range slices.Backward(moved) {
		err = errors.Join(err, fsys.Rename(filepath.Join(to, name), filepath.Join(from, name)))
	}
	return errors.Join(err, fsys.Remove(to))
}

// drainDir calls take to move or remove each file of a partition's directory, and then removes the
// directory. The newest segment goes first and partition.metadata last, so a crash leaves a prefix
// of the log with its topic id.
func drainDir(fsys vfs.FS, dir string, take func(name string) error) error {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return err
	}
	var steps [][]string // groups of files; each group is durable before the next begins
	var others, last []string
	for _, e := range slices.Backward(entries) {
		switch name := e.Name(); {
		case strings.HasSuffix(name, files.SuffixLog):
			steps = append(steps, []string{name})
		case name == files.PartitionMetadataFile:
			last = append(last, name)
		default:
			others = append(others, name)
		}
	}
	for _, names := range append(steps, others, last) {
		for _, name := range names {
			if err := take(name); err != nil {
				return err
			}
		}
		if err := fsys.SyncDir(dir); err != nil {
			return err
		}
	}
	return fsys.Remove(dir)
}
