//go:build !linux

package doctor

import (
	"github.com/karstlog/karst/ops/health"
)

// unsynchronised finds nothing: only Linux is asked for the state of its clock.
func unsynchronised() (health.Finding, bool) { return health.Finding{}, false }
