package protocol

import "golang.org/x/sys/unix"

const (
	msgMore        = unix.MSG_MORE
	pollPeerClosed = unix.POLLRDHUP
	ioctlQueued    = unix.SIOCINQ
)

// makeRoomFor lets the kernel receive n bytes before they are read. Raising the low-water mark enlarges the receive buffer,
// up to net.ipv4.tcp_rmem; unlike SO_RCVBUF, it leaves automatic tuning on. If it fails, the frame only waits longer.
func makeRoomFor(fd uintptr, n int) {
	setLowWater(fd, 2*n)
	setLowWater(fd, 1)
}
