//go:build zones && linux

package zones

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// slowDisk delays the syncs of a process. A seccomp filter intercepts only these system calls,
// whereas strace would slow down all of them.
type slowDisk struct{ delay atomic.Int64 }

// The kernel's seccomp_notif and seccomp_notif_resp.
type (
	seccompNotif struct {
		id uint64
		_  [72]byte
	}
	seccompResponse struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

// attach puts the filter on the calling thread, and so on the processes that it starts.
func (d *slowDisk) attach(t *testing.T) error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})))
	if errno != 0 {
		return fmt.Errorf("seccomp: %w", errno)
	}
	var serving sync.WaitGroup
	serving.Go(func() { d.serve(t.Context(), fd) })
	t.Cleanup(serving.Wait)
	return nil
}

func (d *slowDisk) serve(ctx context.Context, fd uintptr) {
	var held sync.WaitGroup
	for ctx.Err() == nil {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if n, _ := unix.Poll(polled, 200); n < 1 {
			continue
		}
		if polled[0].Revents&unix.POLLHUP != 0 {
			break
		}
		var call seccompNotif
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
		if errno != 0 {
			continue // a signal has interrupted the call
		}
		held.Go(func() {
			time.Sleep(time.Duration(d.delay.Load()))
			reply := seccompResponse{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			for errno := unix.EINTR; errno == unix.EINTR; { // after other errors the process is gone
				_, _, errno = unix.Syscall(unix.SYS_IOCTL, fd, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&reply)))
			}
		})
	}
	held.Wait()
	_ = unix.Close(int(fd))
}
