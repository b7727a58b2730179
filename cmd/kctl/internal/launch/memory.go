package launch

import (
	"os"
	"runtime/debug"

	"github.com/karstlog/karst/internal/memory"
)

// tuneMemory sets Go's memory limit, a little below the one for the process. The default is 60% of the cgroup's limit,
// which also counts the page cache.
func tuneMemory(limit int64) {
	if os.Getenv("GOMEMLIMIT") != "" && limit == 0 {
		return
	}
	if limit = memory.GCSoftLimit(limit); limit == 0 {
		limit = memory.ContainerLimit(os.DirFS("/")) / 10 * 6
	}
	if limit > 0 {
		debug.SetMemoryLimit(limit)
	}
}
