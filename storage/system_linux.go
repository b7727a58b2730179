package storage

import (
	"errors"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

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

// systemDiskFault covers the errors of diskFault that only this system has.
func systemDiskFault(err error) bool {
	return errors.Is(err, unix.EUCLEAN) || errors.Is(err, unix.EREMOTEIO)
}
