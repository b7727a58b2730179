package commitlog

import (
	"cmp"
	"errors"
	"math/bits"
	"os"

	"golang.org/x/sys/unix"
)

// mapFile maps n bytes, which may extend beyond the end of the file. It fails if address space is
// limited, because the Go runtime terminates the process when it runs out of address space.
func mapFile(f *os.File, n int64) (b []byte, err error) {
	var limit unix.Rlimit
	if bits.UintSize < 64 || unix.Getrlimit(unix.RLIMIT_AS, &limit) != nil || limit.Cur != unix.RLIM_INFINITY {
		return nil, errors.ErrUnsupported
	}
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	closed := raw.Control(func(fd uintptr) { b, err = unix.Mmap(int(fd), 0, int(n), unix.PROT_READ, unix.MAP_SHARED) })
	if err = cmp.Or(closed, err); err == nil {
		_ = unix.Madvise(b, unix.MADV_SEQUENTIAL) // a page fault then reads ahead only, and not backwards
	}
	return b, err
}

// unmap ignores the error, because munmap cannot fail for a whole mapping.
func unmap(b []byte) { _ = unix.Munmap(b) }

// releaseResidentPages removes a mapping's pages from the process's resident memory. They stay in
// the page cache, from where a later read maps them again.
func releaseResidentPages(b []byte) { _ = unix.Madvise(b, unix.MADV_DONTNEED) }

// loadPages maps the pages of b[pos:end] in advance, and returns an error where touching them would
// fault. The wait for the disk then happens in a system call. A goroutine that waits in a page
// fault instead keeps its processor, and holds up the garbage collector and with it the whole
// process. loadPages needs Linux 5.14.
func loadPages(b []byte, pos, end int64) error {
	return unix.Madvise(b[pos&^int64(os.Getpagesize()-1):end], unix.MADV_POPULATE_READ)
}
