//go:build unix

package vfs

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// DescriptorLimit returns how many files this process may have open. The Go runtime has already raised the limit.
func DescriptorLimit() uint64 {
	var l unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &l); err != nil {
		return 1024
	}
	return l.Cur
}

// LockShared takes a shared lock on f until f is closed. It fails immediately if there is an
// exclusive lock.
func LockShared(f *os.File) error {
	return ignoringEINTR(func() error { return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) })
}

func (osFS) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return nil, err
	}
	if err := ignoringEINTR(func() error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }); err != nil {
		_ = f.Close()
		if err == unix.EWOULDBLOCK {
			err = ErrLocked
		}
		return nil, &fs.PathError{Op: "flock", Path: name, Err: err}
	}
	return f, nil
}

func (osFS) Space(name string) (total, free int64, err error) {
	var s unix.Statfs_t
	if err := ignoringEINTR(func() error { return unix.Statfs(name, &s) }); err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: name, Err: err}
	}
	total, free = totalAndFreeBytes(&s)
	return total, free, nil
}

// totalAndFreeBytes excludes the blocks reserved for root from both results, as df does for its
// percentage. An unprivileged process cannot use them.
func totalAndFreeBytes(s *unix.Statfs_t) (total, free int64) {
	kept := s.Bfree - min(s.Bavail, s.Bfree)
	unit := blockSize(s)
	return int64(s.Blocks-kept) * unit, int64(s.Bavail) * unit
}

func (f *osFile) control(op string, do func(fd int) error) error {
	var err error
	if f.raw.Control(func(fd uintptr) { err = do(int(fd)) }) != nil { // Control fails only on a closed file
		err = fs.ErrClosed
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: f.Name(), Err: err}
	}
	return nil
}

func (f *osFile) Map(n int64) (Mapping, error) {
	if n == 0 {
		return osMapping(nil), nil
	}
	var b []byte
	err := f.control("mmap", func(fd int) (err error) {
		b, err = unix.Mmap(fd, 0, int(n), unix.PROT_READ, unix.MAP_SHARED)
		return err
	})
	if err != nil {
		return nil, err
	}
	return osMapping(b), nil
}

type osMapping []byte

func (m osMapping) Bytes() []byte { return m }

func (m osMapping) Close() error {
	if len(m) == 0 {
		return nil
	}
	return unix.Munmap(m)
}

func ignoringEINTR(f func() error) error {
	for {
		if err := f(); err != unix.EINTR {
			return err
		}
	}
}

// Device identifies the file system of a file on this machine. It is empty if that is not known.
func Device(info fs.FileInfo) string {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return fmt.Sprint(s.Dev)
	}
	return ""
}
