package node

import (
	"context"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/schema/registry"
)

// newSchemaRegistry builds the schema registry. The partitions and the groups must exist first.
func (n *Node) newSchemaRegistry() *registry.Service {
	return registry.New(registry.Options{
		Self: n.id, Topic: n.o.Config.RegistryTopic, ClusterID: n.ClusterID, Replicas: n.set, Peers: n.newPool(),
		Topics: cluster.RegistryTopicOf(n.cluster.Admin), Groups: n.groups.EachGroup,
		Authorize: n.authorizer.Decide, Audit: n.audit, Memory: n.budget, Wall: n.o.Wall, Logger: n.log, Registry: n.registry,
		Failures: n.failures, RevokedAt: n.revokedAt, Layers: func() config.Layers { return n.cluster.ControllerView().ConfigLayers() },
		ErrorStats: n.errorStats, RecordEvent: n.events.Append,
		Barrier: func(ctx context.Context) error {
			if err := n.quorum.Barrier(ctx); err != nil {
				return err
			}
			return n.set.WaitApplied(ctx, n.quorum.Image().Index())
		},
	})
}
