package transport

import (
	"time"

	"golang.org/x/sys/unix"
)

func readSendState(fd uintptr) sendState {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || info.Bytes_acked == 0 && info.Bytes_received == 0 { // a sandbox may count nothing
		return sendState{}
	}
	return sendState{
		known:      true,
		ended:      info.State != unix.BPF_TCP_ESTABLISHED,
		waiting:    info.Unacked > 0 || info.Probes > 1,
		drained:    info.Unacked == 0 && info.Notsent_bytes == 0,
		acked:      info.Bytes_acked,
		resent:     info.Total_retrans,
		windowOpen: info.Unacked > 0 && info.Snd_wnd > 0,
		sinceAck:   time.Duration(info.Last_ack_recv) * time.Millisecond,
	}
}
