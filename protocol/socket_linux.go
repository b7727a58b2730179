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

// stopPacing selects Reno, which every kernel has and every user may choose.
func stopPacing(fd uintptr) {
	_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno")
}
