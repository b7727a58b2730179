package storage

import (
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// openFilesCap leaves half of the descriptors to connections, the metadata log and files that are open for a moment. The
// runtime has raised the limit already. Mappings count too; vm.max_map_count is 65,530 or more.
func openFilesCap() int {
	var l unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &l); err != nil {
		return 512
	}
	return int(min(l.Cur/2, 10_000))
}

// kernelBootID is the id that Linux draws at each boot; empty where there is none.
func kernelBootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// timeSuspended is how long the machine has slept since it booted. Go's monotonic clock leaves that time out.
func timeSuspended() time.Duration {
	var awake, total unix.Timespec
	if unix.ClockGettime(unix.CLOCK_MONOTONIC, &awake) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &total) != nil {
		return 0
	}
	return time.Duration(total.Nano() - awake.Nano()).Round(time.Second)
}

// diskFault reports whether err comes from a broken, vanished or read-only disk. A missing file, a full disk or a lack of
// descriptors is no such fault.
func diskFault(err error) bool {
	return slices.ContainsFunc([]syscall.Errno{
		syscall.EIO, syscall.EROFS, syscall.ENXIO, syscall.ENODEV, syscall.EUCLEAN, syscall.ESTALE, syscall.EREMOTEIO, syscall.ETIMEDOUT,
		syscall.EBADMSG,  // a metadata checksum of ext4 or XFS
		syscall.ENOTCONN, // a FUSE server that died
	}, func(e syscall.Errno) bool { return errors.Is(err, e) })
}
