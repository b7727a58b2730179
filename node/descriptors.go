package node

import "github.com/karstlog/karst/internal/vfs"

// maxLogFiles caps the file descriptors that are set aside for the logs. Below the cap, the logs
// get half of the descriptors, as in package storage.
const maxLogFiles = 10_000

// connectionLimit returns max.connections, lowered to leave file descriptors for the logs, checkpoints, snapshots and new
// segments. Without descriptors, syncs and segment rolls fail; a refused client can reconnect.
func connectionLimit(configured int, descriptors uint64) int {
	logs := min(descriptors/2, maxLogFiles)
	reserve := max(descriptors/8, 32)
	if descriptors < logs+reserve {
		return min(configured, 1)
	}
	return min(configured, int(min(descriptors-logs-reserve, 1<<30)))
}

// maxUnauthenticated returns how many file descriptors the connections that have not logged in may
// use. Authenticated HTTP requests may use as many again, so that both together leave a third of
// connectionLimit's reserve free.
func maxUnauthenticated(descriptors uint64) int { return int(min(max(descriptors/24, 8), 1<<20)) }

// openFileLimit returns the process's limit on open files, which Go's runtime has already raised as
// far as it may.
func openFileLimit() uint64 { return vfs.DescriptorLimit() }
