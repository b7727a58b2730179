package node

import (
	"time"

	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/internal/util/uuid"
)

// newRetained builds the service that retains the logs of deleted topics. The log directories and
// the cluster membership must exist first. synced holds the topics that the previous run synced to
// disk.
func (n *Node) newRetained(synced durability.SyncedTopics) *retained.Service {
	start := n.dirs.BrokerRunHistory()
	return retained.New(retained.Options{
		Observer: n.deletions, Dirs: n.dirs, Peers: n.newPool(), Image: n.quorum.Image, Levels: n.cluster.SupportedLevels,
		Grace: n.deleteGrace, Logger: n.log,
		LogsIntact: func(topic string) bool {
			return len(start.SuspectedLosses) == 0 && (start.Clean || start.SameBoot || synced.Contains(topic))
		},
	})
}

func (n *Node) deleteGrace() time.Duration {
	agreed := n.set.ConfigLayers(n.quorum.Image(), "")
	return agreed.BrokerDuration("karst.delete.grace")
}

func (n *Node) isPinned(topic uuid.UUID, partition int32) bool {
	return retained.IsPinnedByUndelete(n.quorum.Image(), n.id, topic, partition)
}
