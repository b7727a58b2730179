//go:build unix

package vfs

import (
	"os"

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

// LockShared takes a shared lock on f until f is closed. It fails at once if there is an exclusive lock.
func LockShared(f *os.File) error {
	return ignoringEINTR(func() error { return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) })
}
