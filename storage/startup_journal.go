package storage

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/journal"
)

// recoverWrites handles the writes that the last run left unfinished: it replays the journal and
// clears old write-back errors. It returns the resulting state of the directory. It bypasses the
// diskWatch, because it expects I/O errors that do not mean that the disk is failing now.
func (dir *directory) recoverWrites(last *dirstate.State) (*dirstate.State, error) {
	if !journal.Exists(last.Entries) {
		if last.WritesFailed(dir.o.FS) {
			return last, last.DiscardWriteErrors(dir.o.FS)
		}
		return last, nil
	}
	dir.o.Logger.Info("replaying the journal", "dir", dir.path)
	corruptions, err := journal.Recover(dir.o.FS, dir.path, last)
	if err != nil {
		if diskFault(err) { // the kernel reports a lost write only once
			dir.writeFailureMarkers()
		}
		return nil, fmt.Errorf("failed to replay the journal: %w", err)
	}
	for _, bad := range corruptions {
		dir.o.Logger.Error("the journal is corrupt; recovered its readable entries and kept the file", "err", bad)
	}
	return dir.loadState()
}

// ReplayJournals replays the journals that a crash has left, and changes nothing else. It is for a
// broker that shuts down before it has called OpenDirs. It skips directories that are in use.
func ReplayJournals(o DirsOptions) error {
	var errs []error
	for _, dir := range newDirs(o).dirs {
		if entries, err := o.FS.ReadDir(dir.path); err != nil || !journal.Exists(entries) {
			continue
		}
		if err := dir.lockAndReplay(); err != nil && !errors.Is(err, vfs.ErrLocked) {
			errs = append(errs, fmt.Errorf("log directory %s: %w", dir.path, err))
		}
	}
	return errors.Join(errs...)
}

func (dir *directory) lockAndReplay() (err error) {
	if dir.lock, err = dir.fs.Lock(filepath.Join(dir.path, lockFile)); err != nil {
		return err
	}
	defer dir.unlock()
	meta, err := files.ReadMetaProperties(dir.fs, dir.path)
	if err != nil {
		return err
	}
	dir.id = meta.DirectoryID
	last, err := dir.loadState()
	if err == nil {
		_, err = dir.recoverWrites(last)
	}
	return err
}
