package node

import (
	"context"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/node/balancer"
	"github.com/karstlog/karst/internal/node/kctlapi"
	"github.com/karstlog/karst/protocol"
)

// storeProbeTimeout is how long the object store may take to respond to a probe. If it takes
// longer, the balancer does not reassign tiered partitions.
const storeProbeTimeout = 3 * time.Second

// wireBalancer passes the balancer to the controller, and returns the balancer's routes for kctl.
// Call it after the cluster view is built and before the cluster runs.
func (n *Node) wireBalancer(kctl *kctlapi.Handlers) []protocol.API {
	b := balancer.New(balancer.Options{
		Quorum: n.quorum, Cluster: n.cluster, Model: n.model, Logger: n.log, Failures: n.failures,
		StoreReachable: func(ctx context.Context) bool {
			if n.archive.store == nil {
				return false
			}
			ctx, cancel := context.WithTimeout(ctx, storeProbeTimeout)
			defer cancel()
			_, err := n.archive.store.Get(ctx, archive.OwnerKey)
			return err == nil
		},
	})
	n.cluster.SetBalancer(b)
	return b.APIs(kctl.Workers, n.authorizer)
}
