package node

import (
	"cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/node/events"
	"github.com/karstlog/karst/internal/node/notify"
	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// openNotify builds the service that turns findings into alerts. startFindings runs it.
func (n *Node) openNotify(parts *components) {
	c, pool := n.o.Config, n.newPool()
	n.notify = notify.New(notify.Options{
		Broker: n.ID(), Cluster: c.ClusterName, ClusterID: n.ClusterID(), Config: c.Notify, FS: n.o.FS, Dir: c.Data,
		View: n.alertView, Peers: n.alertPeers, Link: pool, Record: n.recordFinding, Wall: n.o.Wall,
		Failures: n.failures, Logger: n.log, Net: n.o.Net,
	})
	if n.checksHealthOnTimer() {
		parts.start("open findings", n.notify.RunStateWriter, nil)
	}
}

func (n *Node) alertView() alertstate.ClusterView {
	v := alertstate.ClusterView{Ready: n.phase.Load() == nil, IsController: n.quorum.IsLeader()}
	_, v.HasController = n.quorum.Leader()
	if !v.HasController && n.member != nil {
		rejected := n.member.Transport().TLSDialFailures()
		for _, b := range n.quorum.Image().Brokers() {
			v.HandshakeError = cmp.Or(v.HandshakeError, rejected[b.ClusterAddr])
		}
	}
	if !v.IsController {
		return v
	}
	servers, _ := n.quorum.Servers()
	for _, s := range servers {
		if s.Suffrage == quorum.Voter {
			v.Voters = append(v.Voters, int32(s.Broker))
		}
	}
	v.Incarnations = map[int32]string{}
	for _, b := range n.quorum.Image().Brokers() {
		v.Incarnations[int32(b.ID)] = b.Incarnation.String()
	}
	return v
}

func (n *Node) alertPeers() (ids []metadata.BrokerID) {
	for _, b := range n.quorum.Image().Brokers() {
		if b.ID != n.id {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func (n *Node) recordFinding(c alertstate.FindingTransition) {
	e := events.FromFinding(kctlmsg.EventKindFindingBegan, c.Episode, c.Since, c.Finding)
	if c.Ended {
		e.Kind, e.Time, e.Since = kctlmsg.EventKindFindingEnded, c.At, c.Since
	}
	n.events.Append(e)
}
