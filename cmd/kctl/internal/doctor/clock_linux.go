package doctor

import (
	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/ops/health"
)

// unsynchronisedClockFinding returns a finding if the kernel reports that the system clock is not
// synchronised.
func unsynchronisedClockFinding() (health.Finding, bool) {
	var t unix.Timex
	state, err := unix.Adjtimex(&t)
	if err != nil || state != unix.TIME_ERROR && t.Status&unix.STA_UNSYNC == 0 {
		return health.Finding{}, false
	}
	return health.Finding{
		Severity: health.Info, Subject: "this host", Evidence: "the kernel reports that the system clock is not " +
			"synchronized", Fix: "run chrony or ntpd",
	}, true
}
