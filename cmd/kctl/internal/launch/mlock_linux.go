package launch

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// mlockExecutable locks the executable in memory.
//
// A broker streams far more through the page cache than fits, so the kernel evicts its code too.
// Reading such a page back waits behind all writes of a busy disk. Unlike a system call, that wait
// keeps its Go processor and holds up the next garbage collection, and so the whole process. A
// member of a cluster can be fenced for that. MLOCK_ONFAULT would take less memory, but the kernel
// still evicts a large folio of which only a part is mapped.
//
// It fails unless RLIMIT_MEMLOCK covers the executable, or the process has CAP_IPC_LOCK.
func mlockExecutable() error {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return err
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(maps)) {
		if !strings.HasSuffix(line, " "+program+"\n") {
			continue
		}
		var start, end uintptr
		if _, err := fmt.Sscanf(line, "%x-%x", &start, &end); err != nil {
			return fmt.Errorf("read /proc/self/maps: %w", err)
		}
		if _, _, errno := unix.Syscall(unix.SYS_MLOCK, start, end-start, 0); errno != 0 {
			return os.NewSyscallError("mlock", errno)
		}
	}
	return nil
}
