//go:build unix

package protocol

import "golang.org/x/sys/unix"

// rawSockets reports whether the functions below may be called on a socket's descriptor.
const rawSockets = true

// readSocket reads without blocking.
func readSocket(fd uintptr, dst []byte) (int, error) { return unix.Read(int(fd), dst) }

// writeMore writes without blocking, and indicates to the kernel that more bytes follow.
func writeMore(fd uintptr, b []byte) (int, error) {
	return unix.SendmsgN(int(fd), b, nil, nil, msgMore)
}

// writeVectored writes several buffers with one system call, without blocking.
func writeVectored(fd uintptr, chunks [][]byte, flags int) (int, error) {
	return unix.SendmsgBuffers(int(fd), chunks, nil, nil, flags)
}

// peerClosed reports whether the peer has closed its side, even if unread bytes remain.
func peerClosed(fd uintptr) bool {
	p := []unix.PollFd{{Fd: int32(fd), Events: pollPeerClosed}}
	n, err := unix.Poll(p, 0)
	return err == nil && n > 0 && p[0].Revents&(pollPeerClosed|unix.POLLHUP|unix.POLLERR) != 0
}

// queuedBytes is how many bytes the kernel has received that are not read yet.
func queuedBytes(fd uintptr) (int, error) { return unix.IoctlGetInt(int(fd), ioctlQueued) }

// setLowWater makes the socket readable only from n bytes on. It fails only on a closed socket.
func setLowWater(fd uintptr, n int) {
	_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, n)
}

// lowWaterReached reports whether the kernel wants the socket to be read.
func lowWaterReached(fd uintptr) bool {
	p := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	n, err := unix.Poll(p, 0)
	return err != nil || n > 0
}
