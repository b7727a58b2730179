package storage

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
)

// openFilesCap returns the default limit for the logs' open files. It leaves half of the process's
// descriptors to connections, the metadata log and files that are open for a moment. The Go runtime
// has already raised the descriptor limit.
func openFilesCap() int {
	return int(min(vfs.DescriptorLimit()/2, 1<<29))
}

// diskFault reports whether err comes from a disk that is broken, detached or read-only. A missing
// file, a full disk or a shortage of file descriptors is not a disk fault.
func diskFault(err error) bool {
	return systemDiskFault(err) || slices.ContainsFunc([]syscall.Errno{
		syscall.EIO, syscall.EROFS, syscall.ENXIO, syscall.ENODEV, syscall.ESTALE, syscall.ETIMEDOUT,
		syscall.EBADMSG,  // a metadata checksum of ext4 or XFS
		syscall.ENOTCONN, // a FUSE server that died
	}, func(e syscall.Errno) bool { return errors.Is(err, e) })
}

// NowIncludingSuspend reads a monotonic clock that also advances while the machine is suspended.
func NowIncludingSuspend() time.Time { return time.Now().Add(timeSuspended()) }
