package node

import (
	"github.com/karstlog/karst/archive/gauges"
	"github.com/karstlog/karst/node/kctlapi"
	"github.com/karstlog/karst/protocol/private"
)

// archiveMetrics exports as metrics the archive status that the broker reports to kctl.
func (n *Node) archiveMetrics(kctl *kctlapi.Handlers) gauges.Collector {
	return func() private.ArchiveStatus {
		if n.phase.Load() != nil {
			return private.ArchiveStatus{} // the node is starting or stopping
		}
		return kctl.DescribeArchive(private.ArchiveRequest{})
	}
}
