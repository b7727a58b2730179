package deadpeer

import "golang.org/x/sys/unix"

func limitRetransmission(fd uintptr, seconds int) error {
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 1000*seconds)
}
