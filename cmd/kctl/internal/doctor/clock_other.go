//go:build !linux

package doctor

import (
	"github.com/karstlog/karst/internal/ops/health"
)

// unsynchronisedClockFinding finds nothing: only Linux is asked for the state of its clock.
func unsynchronisedClockFinding() (health.Finding, bool) { return health.Finding{}, false }
