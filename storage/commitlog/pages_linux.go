package commitlog

import "golang.org/x/sys/unix"

// yieldThread lets other threads run on this processor.
func yieldThread() { _, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }
