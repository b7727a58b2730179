package doctor

import (
	"golang.org/x/sys/unix"
)

// unsynchronised returns a finding if the kernel's clock is not synchronised.
func unsynchronised() (finding, bool) {
	var t unix.Timex
	state, err := unix.Adjtimex(&t)
	if err != nil || state != unix.TIME_ERROR && t.Status&unix.STA_UNSYNC == 0 {
		return finding{}, false
	}
	return finding{
		severity: "info", subject: "this host", evidence: "the kernel says that the clock is not synchronised", fix: "run chrony or ntpd",
	}, true
}
