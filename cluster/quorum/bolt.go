package quorum

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bberrors "go.etcd.io/bbolt/errors"

	"github.com/karstlog/karst/internal/util/vfs"
)

// openBolt opens the log's bbolt file. It first compacts the file if it has at least the given size
// in bytes and most of its pages are free.
func openBolt(path string, large int64, logger *slog.Logger) (*raftboltdb.BoltStore, error) {
	store, err := openBoltStore(path, false)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(path)
	if err != nil || info.Size() < large {
		return store, err
	}
	free := int64(store.Stats().FreePageN) * int64(os.Getpagesize())
	if free < info.Size()/4*3 {
		return store, nil
	}
	if err := store.Close(); err != nil {
		return nil, err
	}
	if err := compact(path); err != nil {
		logger.Warn("cannot compact the metadata log; continuing with the existing file", "path", path, "err", err)
		_ = os.Remove(path + compactSuffix) // free the space; removeUnfinished reports a failure
	} else if err := vfs.SyncDirIfPossible(vfs.OS(), filepath.Dir(path)); err != nil {
		return nil, err
	}
	return openBoltStore(path, false)
}

func openBoltStore(path string, readOnly bool) (store *raftboltdb.BoltStore, err error) {
	if err := checkBolt(path); errors.As(err, new(*LockedError)) {
		return nil, err
	} else if err != nil {
		return nil, readFailure(path, err)
	}
	options := boltOptions()
	options.ReadOnly = readOnly
	panicked := catchPanic(func() error {
		store, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options})
		return nil
	})
	switch {
	case panicked != nil, errors.Is(err, bberrors.ErrInvalid), errors.Is(err, bberrors.ErrChecksum), errors.Is(err, bberrors.ErrVersionMismatch):
		return nil, &CorruptionError{Path: path, Err: errors.Join(panicked, err)}
	case errors.Is(err, bberrors.ErrTimeout):
		return nil, &LockedError{path}
	case errors.Is(err, syscall.ENODEV): // from mmap
		return nil, fmt.Errorf("%s cannot be opened, because its file system does not support shared memory mappings "+
			"(mmap); move the data directory to a local disk: %w", path, err)
	case err != nil: // an I/O error, not corruption: checkBolt has validated the pages
		return nil, fmt.Errorf("%s cannot be opened: %w", path, err)
	}
	return store, nil
}

// boltOptions makes bbolt rebuild its free list at startup instead of writing it with each commit.
func boltOptions() *bbolt.Options {
	return &bbolt.Options{
		Timeout: lockTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, InitialMmapSize: mapBytes,
	}
}

// compact copies the database's live data into a new file, which then replaces the old file.
func compact(path string) error {
	tmp := path + compactSuffix
	if err := os.Remove(tmp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	from, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockTimeout, ReadOnly: true})
	if err != nil {
		return err
	}
	to, err := bbolt.Open(tmp, 0o600, boltOptions())
	if err != nil {
		return errors.Join(err, from.Close())
	}
	err = catchPanic(func() error { return bbolt.Compact(to, from, 8<<20) })
	if err = errors.Join(err, to.Sync(), to.Close(), from.Close()); err != nil {
		return err
	}
	return os.Rename(tmp, path)
}

// catchPanic runs f and turns panics into errors. bbolt panics on corrupt pages, and a truncated
// file causes a memory fault.
func catchPanic(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("reading the database file caused a panic: %v", p)
		}
	}()
	return f()
}

// awaitLock calls lock until no other process holds the file, for at most lockTimeout.
func awaitLock(path string, lock func() error) error {
	for deadline := time.Now().Add(lockTimeout); ; time.Sleep(lockTimeout / 10) {
		switch err := lock(); {
		case err == nil:
			return nil
		case !errors.Is(err, syscall.EWOULDBLOCK):
			return fmt.Errorf("the file system cannot lock the file against other processes: %w", err)
		case time.Now().After(deadline):
			return &LockedError{path}
		}
	}
}
