//go:build unix

package vfs

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// onlyDirectory makes open fail for anything but a directory.
const onlyDirectory = unix.O_DIRECTORY

// open is os.OpenFile without the attempt to add the file to the poller, which takes five system
// calls and always fails for a file on a disk.
func open(name string, flag int, perm fs.FileMode) (*os.File, error) {
	var fd int
	err := ignoringEINTR(func() (err error) {
		fd, err = unix.Open(name, flag|unix.O_CLOEXEC, uint32(perm.Perm()))
		return err
	})
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// GrowDescriptorTable enlarges the descriptor table for n more open files. Otherwise Linux doubles
// the table step by step, and each step blocks every open for tens of milliseconds.
func GrowDescriptorTable(n int) {
	f, err := os.Open(os.DevNull)
	if err != nil {
		return
	}
	defer func() { _ = f.Close() }()
	if fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, int(f.Fd())+n); err == nil {
		_ = unix.Close(fd)
	}
}

// ReadSmall reads a small file without creating an os.File. On any error it returns false, and the
// caller's ordinary read reports the error.
func (osFS) ReadSmall(name string) ([]byte, bool) {
	fd, err := unix.Open(name, unix.O_RDONLY|unix.O_CLOEXEC|noAccessTime, 0)
	if err != nil {
		return nil, false
	}
	defer func() { _ = unix.Close(fd) }()
	var buf [1024]byte
	var info unix.Stat_t
	if unix.Fstat(fd, &info) != nil || info.Size > int64(len(buf)) {
		return nil, false
	}
	if n, err := unix.Read(fd, buf[:]); err != nil || int64(n) != info.Size {
		return nil, false
	}
	return append([]byte{}, buf[:info.Size]...), true
}
