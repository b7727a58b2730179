package storage

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// timeSuspended is how long the machine has slept since it booted. Go's monotonic clock leaves that time out.
func timeSuspended() time.Duration {
	var awake, total unix.Timespec
	if unix.ClockGettime(unix.CLOCK_UPTIME_RAW, &awake) != nil || unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &total) != nil {
		return 0
	}
	return time.Duration(total.Nano() - awake.Nano()).Round(time.Second)
}

// systemDiskFault reports the disk faults that are specific to this operating system.
func systemDiskFault(err error) bool {
	return errors.Is(err, unix.EDEVERR) || errors.Is(err, unix.EPWROFF)
}
