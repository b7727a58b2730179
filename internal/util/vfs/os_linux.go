package vfs

import (
	"cmp"
	"errors"
	"math"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// blockSize is the unit of the block counts. Bsize is only the preferred size of a transfer: 1 MiB on virtiofs.
func blockSize(s *unix.Statfs_t) int64 { return int64(cmp.Or(s.Frsize, s.Bsize)) }

// Sync is fdatasync, which syncs data and size but not timestamps.
func (f *osFile) Sync() error {
	return f.control("fdatasync", func(fd int) error { return ignoringEINTR(func() error { return unix.Fdatasync(fd) }) })
}

// SyncPrefix syncs the first n bytes with msync on a mapping that is never touched, which the
// kernel runs as fdatasync of that range. sync_file_range would neither commit the extents nor
// flush the disk's cache. Other file systems may ignore the range.
func (f *osFile) SyncPrefix(n int64) (supported bool, err error) {
	if t := f.fsType(); t != unix.EXT4_SUPER_MAGIC && t != unix.XFS_SUPER_MAGIC || n > math.MaxInt {
		return false, nil
	}
	err = f.control("msync", func(fd int) error {
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0); err != nil || flags&unix.O_ACCMODE != unix.O_RDWR {
			return nil // msync would succeed without syncing
		}
		b, err := unix.Mmap(fd, 0, int(n), unix.PROT_READ, unix.MAP_SHARED)
		if supported = err == nil; !supported {
			return nil
		}
		return cmp.Or(ignoringEINTR(func() error { return unix.Msync(b, unix.MS_SYNC) }), unix.Munmap(b))
	})
	return supported, err
}

// WriteBack calls sync_file_range. It does nothing in a sandbox that does not implement that call
// or forbids it.
func (f *osFile) WriteBack(off, n int64) error {
	return f.control("sync_file_range", func(fd int) error {
		// Probe for support with an empty set of flags. That call does nothing, so its error cannot
		// be a write error.
		if unavailable := unix.SyncFileRange(fd, off, n, 0) != nil; unavailable {
			return nil
		}
		err := ignoringEINTR(func() error { return unix.SyncFileRange(fd, off, n, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT) })
		if errors.Is(err, unix.ENOSYS) {
			return nil
		}
		return err
	})
}

// fsType is the magic number of the file's file system, or 0 if it is unknown.
func (f *osFile) fsType() uint32 {
	var s unix.Statfs_t
	if f.control("statfs", func(fd int) error { return unix.Fstatfs(fd, &s) }) != nil {
		return 0
	}
	return uint32(s.Type)
}

// Preallocate is fallocate without a change of size. It returns an error where that is unsupported.
func (f *osFile) Preallocate(off, n int64) error {
	return f.control("fallocate", func(fd int) error {
		return ignoringEINTR(func() error { return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n) })
	})
}

// PreallocationHelps reports whether preallocation makes appends faster. That was measured on ext4
// and XFS.
func (f *osFile) PreallocationHelps() bool {
	t := f.fsType()
	return t == unix.EXT4_SUPER_MAGIC || t == unix.XFS_SUPER_MAGIC
}

// Direct is a flag of OpenFile with which reads and writes bypass the page cache, if the file system
// allows that. Their positions, sizes and buffers must be aligned to 4 KiB. They still need a Sync.
const Direct = unix.O_DIRECT

// noAccessTime keeps a read from updating the inode, for which it may have to wait for the journal.
const noAccessTime = unix.O_NOATIME

// CacheBlockSize returns the size of the page cache's blocks on file systems whose buffered writes use
// large folios. Blocks above 128 KiB gain nothing more.
func (f *osFile) CacheBlockSize() int64 {
	if t := f.fsType(); t == unix.XFS_SUPER_MAGIC && kernelAtLeast(6, 6) || t == unix.EXT4_SUPER_MAGIC && kernelAtLeast(6, 16) {
		return 128 << 10
	}
	return 0
}

// largestFolio is the size of the page cache's largest unit (folio). The kernel does not evict a
// folio that an eviction request covers only in part.
const largestFolio = 2 << 20

func (f *osFile) DropCache(off int64) {
	_ = f.control("fadvise", func(fd int) error { return unix.Fadvise(fd, off-off%largestFolio, 0, unix.FADV_DONTNEED) })
}

func (f *osFile) Evict(off, n int64) {
	_ = f.control("fadvise", func(fd int) error { return unix.Fadvise(fd, off, n, unix.FADV_DONTNEED) })
}

func (f *osFile) Cached(off int64) bool { return f.CachedUntil(off, off+1) > off }

// CachedUntil uses mincore on a mapping that is never touched.
func (f *osFile) CachedUntil(off, end int64) int64 {
	page := int64(os.Getpagesize())
	first := off - off%page
	_ = f.control("mincore", func(fd int) error {
		b, err := unix.Mmap(fd, first, int(end-first), unix.PROT_READ, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		resident := make([]byte, (end-first+page-1)/page)
		_, _, errno := unix.Syscall(unix.SYS_MINCORE,
			uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), uintptr(unsafe.Pointer(&resident[0])))
		if i := slices.IndexFunc(resident, func(r byte) bool { return r&1 == 0 }); i >= 0 && errno == 0 {
			end = max(off, first+int64(i)*page)
		}
		return unix.Munmap(b)
	})
	return end
}

// Prefetch issues its requests in chunks, because the kernel limits each request to the device's
// read-ahead size.
func (f *osFile) Prefetch(off, n int64) {
	const chunk = 128 << 10
	_ = f.control("fadvise", func(fd int) (err error) {
		for end := off + n; off < end && err == nil; off += chunk {
			err = unix.Fadvise(fd, off, min(chunk, end-off), unix.FADV_WILLNEED)
		}
		return err
	})
}

func (f *osFile) Writev(bufs [][]byte, off int64) (int, error) {
	if len(bufs) == 1 {
		return f.WriteAt(bufs[0], off)
	}
	done := 0
	err := f.control("pwritev", func(fd int) (err error) {
		done, err = writevAll(bufs, off, func(b [][]byte, off int64) (int, error) { return unix.Pwritev(fd, b, off) })
		return err
	})
	return done, err
}
