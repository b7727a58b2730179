//go:build !linux

package vfs

import (
	"errors"
	"io/fs"
)

// Outside Linux, files use only what package os offers. Sync is that of os.File, which on macOS is
// F_FULLFSYNC: a plain fsync there leaves the data in the disk's cache.
//
// There is no sendfile, no memory mapping of segments, no preallocation and no sync of a whole file
// system. The page cache cannot be dropped, so a failed sync requires a reboot.

func (osFS) OpenDisk(name string) (Disk, error) {
	return nil, &fs.PathError{Op: "syncfs", Path: name, Err: errors.ErrUnsupported}
}

func (*osFile) SyncPrefix(int64) (bool, error) { return false, nil }

func (*osFile) WriteBack(_, _ int64) error { return nil }

func (*osFile) DropCache(int64) {}

func (*osFile) Evict(_, _ int64) {}

func (*osFile) Cached(int64) bool { return true }

func (*osFile) CachedUntil(_, end int64) int64 { return end }

func (*osFile) Prefetch(_, _ int64) {}

func (*osFile) PreallocationHelps() bool { return false }

func (*osFile) CacheBlockSize() int64 { return 0 }

const noAccessTime = 0

func (f *osFile) Preallocate(_, _ int64) error {
	return &fs.PathError{Op: "fallocate", Path: f.Name(), Err: errors.ErrUnsupported}
}

func (f *osFile) Writev(bufs [][]byte, off int64) (int, error) {
	return writevAll(bufs, off, func(b [][]byte, off int64) (int, error) { return f.WriteAt(b[0], off) })
}

// Direct is a flag of OpenFile that has an effect only on Linux.
const Direct = 0
