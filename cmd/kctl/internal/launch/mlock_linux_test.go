package launch

import (
	"errors"
	"os"
	"reflect"
	"testing"

	"golang.org/x/sys/unix"
)

func TestExecutableIsLockedInMemory(t *testing.T) {
	size := uintptr(os.Getpagesize())
	page := reflect.ValueOf(RunBroker).Pointer() / size * size
	evict := func() unix.Errno {
		_, _, errno := unix.Syscall(unix.SYS_MADVISE, page, size, unix.MADV_COLD)
		return errno
	}
	if errno := evict(); errno != 0 {
		t.Skipf("the kernel takes no such advice: %v", errno)
	}
	t.Cleanup(func() { _ = unix.Munlockall() })
	switch err := mlockExecutable(); {
	case errors.Is(err, unix.ENOMEM), errors.Is(err, unix.EPERM):
		t.Skipf("this user may not lock as much memory: %v", err)
	case err != nil:
		t.Fatal(err)
	}
	if errno := evict(); errno != unix.EINVAL {
		t.Errorf("the page is not locked: %v", errno)
	}
}
