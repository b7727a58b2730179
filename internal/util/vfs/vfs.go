// Package vfs abstracts the file system. OS is the real one, Mem simulates power loss in memory,
// and Faulty injects errors, short writes and stalls. Storage code uses only FS and File, so tests
// can crash it at any operation.
package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// ErrLocked reports that the file is already locked, by another process or by another owner in this
// one.
var ErrLocked = errors.New("file is locked by another process or broker")

// FS is the set of file system operations that storage code needs. Errors are *fs.PathError or
// *os.LinkError, and can be compared with fs.ErrNotExist and syscall.Errno by errors.Is. All
// methods are safe for concurrent use.
type FS interface {
	// OpenFile takes the flags of package os. O_APPEND is not supported: every write specifies its
	// offset.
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
	// RemoveAll removes a tree; it is not atomic. A missing tree is not an error.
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

// File is an open file. Its methods are safe for concurrent use. A call during or after Close
// fails, and never reaches another file that has reused the descriptor.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer

	// Writev writes bufs in order at offset off, with one system call if possible. A short write returns an error. It does not
	// change the slices.
	Writev(bufs [][]byte, off int64) (int, error)
	// Sync makes the file's content and size durable (fdatasync). After one failure, a later
	// success guarantees nothing, because the kernel may have dropped the pages that it could not
	// write.
	Sync() error
	// SyncPrefix is Sync for the first n bytes only. Where that is not possible, it does nothing and reports false.
	SyncPrefix(n int64) (supported bool, err error)
	// WriteBack writes the n > 0 bytes at off to the disk, and waits until the disk has accepted
	// them. They are not durable yet. Where this is unsupported, it does nothing. An error must be
	// treated like a failed Sync, and no later Sync reports it again.
	WriteBack(off, n int64) error
	// DropCache evicts the clean cached pages from off onward, so that the next read returns what
	// is on the disk. It is a hint, which a file system may ignore.
	DropCache(off int64)
	// Evict asks the page cache to free the clean, unmapped pages in the n bytes at off.
	Evict(off, n int64)
	// Cached reports whether the byte at off is in the page cache. It returns true if that cannot
	// be determined.
	Cached(off int64) bool
	// CachedUntil is the first position in [off, end) that is not Cached, or end.
	CachedUntil(off, end int64) int64
	// Prefetch starts to load the n bytes at off into the page cache, and no more. It is a hint.
	Prefetch(off, n int64)
	// Preallocate allocates the n bytes at off without changing the file's size. It is a hint, and
	// Truncate releases the space.
	Preallocate(off, n int64) error
	// PreallocationHelps reports whether space should be preallocated for appends. On btrfs, for
	// example, data in preallocated space would be stored uncompressed.
	PreallocationHelps() bool
	// CacheBlockSize is the size of an aligned write that the page cache stores as one block, or 0 if it keeps single pages.
	CacheBlockSize() int64
	Truncate(size int64) error
	Size() (int64, error)
	Name() string
	// Map maps the first n bytes into memory, read-only. Reading mapped bytes can fault; see
	// CatchMappingFault. If n is 0, the mapping is empty.
	Map(n int64) (Mapping, error)
	// OSFile returns the operating system's file, for use with sendfile, or nil for a file in
	// memory. It is also available on systems without sendfile. It is closed with the File.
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
