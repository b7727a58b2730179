package deadpeer

import "golang.org/x/sys/windows"

func limitRetransmission(fd uintptr, seconds int) error {
	return windows.SetsockoptInt(windows.Handle(fd), windows.IPPROTO_TCP, windows.TCP_MAXRT, seconds)
}
