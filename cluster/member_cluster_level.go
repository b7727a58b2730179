package cluster

import (
	"cmp"
	"context"

	"github.com/karstlog/karst/cluster/metadata"
)

// SupportedLevels returns the highest cluster level that each member supports, as far as this
// broker knows. A Raft server counts as a member even before its broker registers.
func (m *Member) SupportedLevels() metadata.SupportedLevels {
	s := metadata.SupportedLevels{}
	servers, _ := m.o.Quorum.Servers()
	for _, server := range servers {
		s[server.Broker] = metadata.UnknownLevel
	}
	for _, b := range m.Image().Brokers() {
		peer := metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
		s[b.ID] = m.liveness.reportedLevel(peer)
		if s[b.ID] == metadata.UnknownLevel && !m.isSingleBroker() { // only the controller receives heartbeats
			s[b.ID] = cmp.Or(m.o.Peers.SupportedClusterLevel(peer), m.o.PeerDefaults.Get().SupportedLevelOf(peer))
		}
	}
	s[m.o.BrokerID] = metadata.SupportedLevel()
	return s
}

func (m *Member) checkPeerLevel(peer metadata.Member, supports metadata.ClusterLevel) error {
	return m.Image().CheckPeerLevel(peer.Broker, supports)
}

// storeMinLevel raises the stored cluster level to metadata.MinLevel if an older release has stored
// a lower one.
func (t *controllerTerm) storeMinLevel(ctx context.Context) {
	t.proposeInTerm(ctx, t.quorum.Image().RaiseToMinLevel())
}
