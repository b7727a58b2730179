package subprocess

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// programAttributes makes the kernel kill the program even if the supervisor is killed together
// with this process.
func programAttributes() *syscall.SysProcAttr {
	attributes := newSession()
	attributes.Pdeathsig = syscall.SIGKILL
	return attributes
}

// tempInputFile returns an in-memory file, because a container may have no writable directory.
func tempInputFile() (f *os.File, discard func(), err error) {
	fd, err := unix.MemfdCreate("input", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, nil, os.NewSyscallError("memfd_create", err)
	}
	f = os.NewFile(uintptr(fd), "input")
	return f, func() { _ = f.Close() }, nil
}
