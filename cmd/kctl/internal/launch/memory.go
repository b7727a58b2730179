package launch

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/memory"
)

// tuneMemory sets Go's memory limit, a little below the one for the process. The default is 60% of the cgroup's limit,
// which also counts the page cache.
func tuneMemory(limit int64) {
	if os.Getenv("GOMEMLIMIT") != "" && limit == 0 {
		return
	}
	if limit = memory.CollectorLimit(limit); limit == 0 {
		limit = containerLimit(os.DirFS("/")) / 10 * 6
	}
	if limit > 0 {
		debug.SetMemoryLimit(limit)
	}
}

// containerLimit is the lowest memory limit of this process's control group and its ancestors, 0 if there is none. A
// container sees its limit at the root of the tree; systemd's MemoryMax= is further down.
func containerLimit(root fs.FS) int64 {
	v1, v2 := "/", "/"
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // without it, only the root is read
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		if controllers == "" {
			v2 = group
		} else if slices.Contains(strings.Split(controllers, ","), "memory") {
			v1 = group
		}
	}
	limit := min(lowestLimit(root, "sys/fs/cgroup", v2, "memory.max"), lowestLimit(root, "sys/fs/cgroup/memory", v1, "memory.limit_in_bytes"))
	if limit >= math.MaxInt64/2 {
		return 0
	}
	return limit
}

func lowestLimit(root fs.FS, mount, group, file string) int64 {
	limit := int64(math.MaxInt64)
	for group = path.Join("/", group); ; group = path.Dir(group) {
		b, _ := fs.ReadFile(root, path.Join(mount, group, file)) // a missing file and "max" both mean no limit
		if n, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64); err == nil {
			limit = min(limit, n)
		}
		if group == "/" {
			return limit
		}
	}
}
