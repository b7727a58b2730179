package node

import "github.com/karstlog/karst/internal/util/vfs"

// minLogFiles is the number of file descriptors that stay available to the logs, however many
// connections are open.
const minLogFiles = 10_000

// logFileLimit returns how many files the logs may keep open: half of the descriptors, or fewer
// while connections need them.
func logFileLimit(connections int, descriptors uint64) int {
	left := descriptors - min(descriptors, descriptorReserve(descriptors)+uint64(connections))
	return int(min(descriptors/2, 1<<29, max(left, minLogFiles)))
}

func descriptorReserve(descriptors uint64) uint64 { return max(descriptors/8, 32) }

// connectionLimit returns max.connections, lowered to leave file descriptors for the logs,
// checkpoints, snapshots and new segments. Without descriptors, syncs and segment rolls fail,
// whereas a rejected client can reconnect.
func connectionLimit(configured int, descriptors uint64) int {
	logs := min(descriptors/2, minLogFiles)
	reserve := descriptorReserve(descriptors)
	if descriptors < logs+reserve {
		return min(configured, 1)
	}
	return min(configured, int(min(descriptors-logs-reserve, 1<<30)))
}

// maxUnauthenticated returns how many file descriptors unauthenticated connections may use.
// Authenticated HTTP requests may use as many again, so that both together leave a third of
// connectionLimit's reserve free.
func maxUnauthenticated(descriptors uint64) int { return int(min(max(descriptors/24, 8), 1<<20)) }

// openFileLimit returns the process's open-file limit, which Go's runtime has already raised as far
// as possible.
func openFileLimit() uint64 { return vfs.DescriptorLimit() }
