package clusterjoin

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A broker that has once started alone remains a single-broker cluster, whatever settings it is
// given later. Such a broker keeps running, because it may hold records. It reports the signs that
// the operator meant it to be part of a larger cluster.

// UnmetBootstrapExpect returns karst.bootstrap.expect if that is more than 1 and this broker has
// been the only one since it started. Otherwise it returns 0. So a cluster that is being shrunk to
// one broker is not reported before the next restart, at which the operator can change the setting.
func (m *Member) UnmetBootstrapExpect() int32 {
	if !m.startedAlone.Load() || !m.isOnlyBroker() {
		return 0
	}
	return m.o.Config.Cluster.BootstrapExpect
}

func (m *Member) isOnlyBroker() bool {
	q := m.quorum.Load()
	servers, _ := q.Servers() // it fails only while the node stops
	return len(servers) == 1 && len(q.Image().Brokers()) <= 1
}

func (m *Member) warnIfAlone() {
	if expect := m.o.Config.Cluster.BootstrapExpect; expect > 1 && m.isOnlyBroker() {
		m.startedAlone.Store(true)
		m.o.Logger.Warn("this broker is running as a single-broker cluster, because karst.bootstrap.expect applies "+
			"only to an empty data directory; run `kctl doctor` for instructions", "expect", expect)
	}
}

// ForeignBrokers lists the brokers of other clusters that gossip has met. Those at an address that
// this broker dials come first.
func (m *Member) ForeignBrokers() (all []kctlmsg.OtherClusterBroker) {
	add := func(clusters map[string]uuid.UUID, visitor bool) {
		for _, addr := range slices.Sorted(maps.Keys(clusters)) {
			all = append(all, kctlmsg.OtherClusterBroker{Addr: addr, ClusterID: clusters[addr].String(), Visitor: visitor})
		}
	}
	add(m.gossip.ForeignClusters(), false)
	add(m.gossip.RejectedClusters(time.Now()), true)
	return all
}

// SplitClusterWarnings returns a message for each join address at which a broker of another cluster
// responds.
func (m *Member) SplitClusterWarnings() (lines []string) {
	for _, s := range m.ForeignBrokers() {
		if !s.Visitor {
			lines = append(lines, fmt.Sprintf("the join address %s belongs to another cluster, %s", s.Addr, s.ClusterID))
		}
	}
	return lines
}
