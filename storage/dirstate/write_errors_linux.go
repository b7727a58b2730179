package dirstate

import (
	"errors"

	"golang.org/x/sys/unix"
)

// writeBackFailed consumes the error that the next sync of a file would return, and reports whether
// there was one. It writes nothing.
func writeBackFailed(path string) bool {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()
	err = unix.SyncFileRange(fd, 0, 1, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	return err != nil && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, unix.EPERM) // as in a sandbox
}
