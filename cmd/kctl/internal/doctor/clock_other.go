//go:build !linux

package doctor

import (
	"github.com/karstlog/karst/internal/ops/health"
)

// unsynchronisedClockFinding never returns a finding, because the clock's state is checked only on
// Linux.
func unsynchronisedClockFinding() (health.Finding, bool) { return health.Finding{}, false }
