package node

import (
	"github.com/karstlog/karst/archive/gauges"
	"github.com/karstlog/karst/node/kctlapi"
	"github.com/karstlog/karst/protocol/private"
)

// archiveGauges shows what the broker tells kctl about its store.
func archiveGauges(n *Node, kctl *kctlapi.Handlers) gauges.Collector {
	return func() private.Archive {
		if n.phase.Load() != nil {
			return private.Archive{} // it starts or stops
		}
		return kctl.DescribeArchive(private.ArchiveRequest{})
	}
}
