package launch

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// mlockExecutable locks the executable in memory.
//
// A broker streams far more data through the page cache than fits, so the kernel also evicts the
// broker's code. Reading such a page back has to wait behind all writes on a busy disk. Unlike a
// system call, that page fault keeps its Go processor, which blocks the next garbage collection and
// therefore the whole process. A broker in a cluster can be fenced as a result. MLOCK_ONFAULT would
// use less memory, but the kernel still evicts a large folio of which only a part is mapped.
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
