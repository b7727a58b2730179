//go:build unix && !linux

package protocol

import "golang.org/x/sys/unix"

// MSG_MORE and POLLRDHUP are Linux's. Without them a header may leave in a packet of its own, and a half-closed
// connection may be noticed only when it is read again.
const (
	msgMore        = 0
	pollPeerClosed = unix.POLLHUP
)

// ioctlQueued is FIONREAD.
const ioctlQueued = 0x4004667f

// makeRoomFor does nothing: a frame counts as arrived only if it fits in the receive buffer as it is.
func makeRoomFor(uintptr, int) {}
