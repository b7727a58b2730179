package node

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/node/expiryservice"
	"github.com/karstlog/karst/storage"
)

// expiryServiceTimeout limits how long a starting broker delays serving clients while it waits for
// the other brokers' clocks and defaults. Deletions wait for them without a time limit.
const expiryServiceTimeout = 500 * time.Millisecond

// openExpiryService builds the service that compares the brokers' clocks and defaults.
func (n *Node) openExpiryService(context.Context, *components) error {
	n.expiry = expiryservice.Open(expiryservice.Options{
		Self: metadata.Member{Broker: n.id, Incarnation: n.incarnation}, Static: n.o.Static,
		FS: n.o.FS, Dir: n.o.Config.Data, LogDirs: n.o.Config.LogDirs, Wall: n.o.Wall, Uptime: storage.NowIncludingSuspend,
		Image: n.quorum.Image, Cluster: n.clusterForExpiry, Link: n.newPool(),
		Changed: n.applyClusterDefaults, Reported: func() { n.set.OnPeerDefaultsReported() },
		Failures: n.failures, Logger: n.log,
	})
	return nil
}

func (n *Node) awaitExpiryService(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, expiryServiceTimeout)
	defer cancel()
	n.expiry.WaitReady(ctx)
}

func (n *Node) applyClusterDefaults() {
	n.applySettings() // first, since it may turn the cleaner off
	n.set.ReloadSettings()
}

func (n *Node) clusterForExpiry() expiry.ClusterMembers {
	if n.member == nil {
		return expiry.ClusterMembers{IsVoter: true, HasController: true}
	}
	c := expiry.ClusterMembers{Peers: map[metadata.BrokerID]expiry.Peer{}}
	_, c.HasController = n.quorum.Leader()
	for _, b := range n.quorum.Image().Brokers() {
		c.Peers[b.ID] = expiry.Peer{Incarnation: b.Incarnation, Fenced: b.Fenced}
	}
	servers, _ := n.quorum.Servers()
	for _, s := range servers {
		p, registered := c.Peers[s.Broker]
		p.Voter, p.Fenced = p.Voter || s.Suffrage == quorum.Voter, p.Fenced || !registered
		c.Peers[s.Broker] = p
	}
	c.IsVoter = c.Peers[n.id].Voter
	delete(c.Peers, n.id)
	return c
}
