package memory

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// SystemTotal is the memory of the machine, or ContainerLimit if that is less. It is 0 outside
// Linux.
func SystemTotal(root fs.FS) int64 {
	info, _ := fs.ReadFile(root, "proc/meminfo") // a missing file gives 0
	_, rest, _ := strings.Cut(string(info), "MemTotal:")
	number, _, _ := strings.Cut(rest, "kB")
	kib, _ := strconv.ParseInt(strings.TrimSpace(number), 10, 64)
	if limit := ContainerLimit(root); limit > 0 && (kib == 0 || limit < kib<<10) {
		return limit
	}
	return kib << 10
}

// ContainerLimit is the lowest memory limit of this process's control group and its ancestors, 0
// if there is none. A container sees its limit at the root of the tree; systemd's MemoryMax= is
// further down.
func ContainerLimit(root fs.FS) int64 {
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
	limit := min(lowestLimit(root, "sys/fs/cgroup", v2, "memory.max"),
		lowestLimit(root, "sys/fs/cgroup/memory", v1, "memory.limit_in_bytes"))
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
