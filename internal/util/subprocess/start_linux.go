package subprocess

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// programAttributes makes the kernel end the program even if the guard is killed too.
func programAttributes() *syscall.SysProcAttr {
	attributes := newSession()
	attributes.Pdeathsig = syscall.SIGKILL
	return attributes
}

// tempInputFile returns a file in memory, since a container may have no directory to write to.
func tempInputFile() (f *os.File, discard func(), err error) {
	fd, err := unix.MemfdCreate("input", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, nil, os.NewSyscallError("memfd_create", err)
	}
	f = os.NewFile(uintptr(fd), "input")
	return f, func() { _ = f.Close() }, nil
}
