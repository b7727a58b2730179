package node

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/agree"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/node/agreement"
	"github.com/karstlog/karst/storage"
)

// agreementTimeout limits how long a starting broker keeps its clients waiting until it has heard
// the others' clocks and defaults. Deletions wait for as long as that takes.
const agreementTimeout = 500 * time.Millisecond

// openAgreement builds the part that compares the brokers' clocks and defaults.
func (n *Node) openAgreement(context.Context, *stages) error {
	n.agreement = agreement.Open(agreement.Options{
		Self: metadata.Member{Broker: n.id, Incarnation: n.incarnation}, Static: n.o.Static,
		FS: n.o.FS, Dir: n.o.Config.Data, LogDirs: n.o.Config.LogDirs, Wall: n.o.Wall, Uptime: storage.Uptime,
		Image: n.quorum.Image, Cluster: n.agreeingCluster, Link: n.newPool(),
		Changed: n.applyAgreedSettings, Reported: func() { n.set.DefaultsReported() },
		Failures: n.failures, Logger: n.log,
	})
	return nil
}

func (n *Node) awaitAgreement(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, agreementTimeout)
	defer cancel()
	n.agreement.Await(ctx)
}

func (n *Node) applyAgreedSettings() {
	n.applySettings() // first, since it may turn the cleaner off
	n.set.ReloadSettings()
}

func (n *Node) agreeingCluster() agree.Cluster {
	if n.member == nil {
		return agree.Cluster{IsVoter: true, HasController: true}
	}
	c := agree.Cluster{Peers: map[metadata.BrokerID]agree.Peer{}}
	_, c.HasController = n.quorum.Leader()
	for _, b := range n.quorum.Image().Brokers() {
		c.Peers[b.ID] = agree.Peer{Incarnation: b.Incarnation, Fenced: b.Fenced}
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
