// Package vfs abstracts the file system. OS is the real one, Mem simulates power failures in
// memory, and Faulty injects errors, short writes and stalls. Storage code uses only FS and File,
// so tests can crash it at any operation.
package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// ErrLocked says that the file is locked already, by another process or by another owner in this one.
var ErrLocked = errors.New("file is locked by another process or broker")

// FS is a file system as the log needs it. Errors are *fs.PathError or *os.LinkError and can be compared with fs.ErrNotExist
// and syscall.Errno by errors.Is. All methods may be called from many goroutines.
type FS interface {
	// OpenFile takes the flags of package os. O_APPEND is not supported: every write names its offset.
	OpenFile(name string, flag int, perm fs.FileMode) (File, error)
	Stat(name string) (fs.FileInfo, error)
	// ReadDir lists a directory, sorted by name.
	ReadDir(name string) ([]fs.DirEntry, error)
	MkdirAll(name string, perm fs.FileMode) error
	// Rename replaces to if it exists. It is atomic, but durable only after SyncDir of the directories involved.
	Rename(from, to string) error
	// SetModTime sets a file's modification time.
	SetModTime(name string, t time.Time) error
	// Remove removes a file or an empty directory.
	Remove(name string) error
	// RemoveAll removes a tree; it is not atomic. A missing one is no error.
	RemoveAll(name string) error
	// SyncDir makes creations, renames and removals inside directory name durable.
	SyncDir(name string) error
	// Lock creates and exclusively locks the file name, until the result is closed or the process ends. It returns ErrLocked
	// without waiting.
	Lock(name string) (io.Closer, error)
	// Space returns the size of the file system that holds name and what is free for this process, in bytes. A total
	// of 0 means that the file system does not report its size.
	Space(name string) (total, free int64, err error)
	// OpenDisk opens the file system that holds directory name, to sync it as a whole. It returns errors.ErrUnsupported where
	// such a sync could miss data or errors.
	OpenDisk(name string) (Disk, error)
}

// Disk is a whole file system.
type Disk interface {
	// Sync makes all earlier writes of any process durable: contents, sizes and names. It fails after any write error since
	// OpenDisk; the warning of File.Sync then applies.
	Sync() error
	Close() error
}

// File is an open file. Methods may be called from many goroutines; a call after or during Close fails, it never
// reaches another file that got the same descriptor.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer

	// Writev writes bufs in order at offset off, with one system call if possible. A short write returns an error. It does not
	// change the slices.
	Writev(bufs [][]byte, off int64) (int, error)
	// Sync makes the file's bytes and size durable (fdatasync). After it failed once, a later success proves nothing:
	// the system may have dropped the pages that it could not write.
	Sync() error
	// SyncPrefix is Sync for the first n bytes only. Where that is not possible, it does nothing and reports false.
	SyncPrefix(n int64) (supported bool, err error)
	// WriteBack hands the n > 0 bytes from off on to the disk, and waits until it has taken them. They are not durable
	// yet. Where that is not possible, it does nothing. An error is that of a failed Sync, and no Sync repeats it.
	WriteBack(off, n int64) error
	// DropCache evicts the clean cached pages from off on, so that the next read shows what the disk holds. It is advice,
	// which a file system may ignore.
	DropCache(off int64)
	// Evict asks the page cache to free its clean, unmapped pages in n bytes from off on.
	Evict(off, n int64)
	// Cached reports whether the byte at off is in the page cache. It says yes if it cannot know.
	Cached(off int64) bool
	// CachedUntil is the first position in [off, end) that is not Cached, or end.
	CachedUntil(off, end int64) int64
	// Prefetch starts to load n bytes from off on into the page cache, and no more. It is advice.
	Prefetch(off, n int64)
	// Preallocate allocates n bytes from off on without changing the size. It is a hint, and Truncate releases the space.
	Preallocate(off, n int64) error
	// PreallocationHelps reports whether appends should go to reserved space. btrfs would store them uncompressed there.
	PreallocationHelps() bool
	// CacheBlockSize is the size of an aligned write that the page cache stores as one block, or 0 if it keeps single pages.
	CacheBlockSize() int64
	Truncate(size int64) error
	Size() (int64, error)
	Name() string
	// Map maps the first n bytes, read only. Loading mapped bytes can fault: see CatchMappingFault. n 0 gives an empty mapping.
	Map(n int64) (Mapping, error)
	// OSFile returns the operating system's file, also on systems without sendfile, or nil for a
	// file in memory. It is closed with the File.
	OSFile() *os.File
}

// Mapping is a read-only view of a file's first bytes, valid until Close, even if the File is closed before.
type Mapping interface {
	Bytes() []byte
	Close() error
}

// IsDir reports whether an entry of dir is a directory or a symbolic link to one.
func IsDir(fsys FS, dir string, e fs.DirEntry) bool {
	if e.Type()&fs.ModeSymlink == 0 {
		return e.IsDir()
	}
	info, err := fsys.Stat(filepath.Join(dir, e.Name()))
	return err == nil && info.IsDir()
}
