package node

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/node/peerapi"
	"github.com/karstlog/karst/txn"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// newTxns builds the transaction coordinator. The group coordinator must exist first.
func (n *Node) newTxns() *txncoordinator.Coordinator {
	c := n.o.Config.Transactions
	var peers txncoordinator.Peers
	if n.member != nil {
		peers = peerapi.TxnClient{Link: n.member.Transport(), Pool: n.newPool()}
	}
	return txncoordinator.New(txncoordinator.Options{
		BrokerID: n.id, Quorum: n.txnQuorum(), Set: n.set, IDs: n.cluster, Offsets: n.groups, Peers: peers,
		Subscribe: func() replica.Subscription { return n.quorum.Subscribe() },
		Rules:     txn.StateMachine{MaxTimeout: c.MaxTimeout, Expiry: c.Expiry}, AbortInterval: c.AbortInterval, ExpireInterval: c.ExpireInterval,
		Wall: n.expiry.Timestamp, Cutoff: n.expiry.ExpiryCutoff, Logger: n.log, Registry: n.registry,
		Expiry: func() time.Duration {
			agreed := n.set.ConfigLayers(n.quorum.Image(), "")
			return agreed.BrokerDuration("transactional.id.expiration.ms")
		},
		IntactSince: n.cluster.LogsIntactSince,
		IdleBytes:   n.budget.ProducerStateBytes,
		Failures:    n.failures,
	})
}

// checkTxnRollback looks for transactions that are in the logs but missing from the metadata image.
// It ignores imported producer ids, which are far below the counter because an import advances it.
func (n *Node) checkTxnRollback(ctx context.Context, im *metadata.Image) {
	n.txns.DetectMetadataRollback(ctx, im, im.NextProducerID()-cluster.ProducerIDGap/2)
}
