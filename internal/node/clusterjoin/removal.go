package clusterjoin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// removalCheckInterval is how often a broker that waits for a leader checks whether it is still a member of
// the cluster.
const removalCheckInterval = time.Second

// MetadataBarrier waits for the metadata log, as quorum.Quorum.Barrier does. It returns
// *quorum.RemovedError if this broker has been removed from its cluster, because then no leader
// would ever contact it. It returns a StaleLogError if the broker must rejoin.
func (m *Member) MetadataBarrier(ctx context.Context) error {
	q := m.quorum.Load()
	if !m.StoredMembership().HasSeenLog { // the broker is still joining, and is not a Raft server yet
		return q.Barrier(ctx)
	}
	waiting, cancel := context.WithCancel(ctx)
	removed := make(chan error, 1)
	go func() {
		removed <- m.watchRemoval(waiting, true)
		cancel()
	}()
	err := q.Barrier(waiting)
	cancel()
	if err = cmp.Or(<-removed, err); err == nil && m.hadOutdatedLog(ctx, q) {
		return ErrLogOutdated
	}
	return err
}

// watchRemoval ends with an error if this broker's Raft server was removed while the broker was
// down or unreachable. The broker would otherwise wait indefinitely, or continue to serve its old
// metadata to clients.
func (m *Member) watchRemoval(ctx context.Context, starting bool) error {
	q := m.quorum.Load()
	for leaderless := 1; timeutil.Sleep(ctx.Done(), timeutil.UntilTick(time.Now(), removalCheckInterval)); leaderless++ {
		if _, led := q.Leader(); led {
			leaderless = 0
			m.cause.Store(nil)
			continue
		}
		leader, servers := m.findLeader(ctx, q.Stats().LastIndex)
		m.cause.Store(m.causeOfWait(q, leader))
		// This broker's own log may end with a removal that was never committed, so give a leader
		// time to overwrite that entry.
		switch own := servers.of(m.StoredMembership().Node); {
		case servers.has(q.ServerID()):
		case own != nil && starting:
			return ErrServerReplaced
		case leader != metadata.NoBroker || leaderless > 3 && quorum.IsRemovedFromQuorum(q):
			return &quorum.RemovedError{Server: q.ServerID()}
		}
	}
	return nil
}

// causeOfWait explains why no leader contacts this broker. It returns nil if the only known cause
// is a lost majority.
func (m *Member) causeOfWait(q *quorum.Quorum, leader metadata.BrokerID) *string {
	if quorum.IsRemovedFromQuorum(q) {
		return new("the last entry in this broker's metadata log removes the broker from the cluster")
	}
	if leader == metadata.NoBroker {
		return nil
	}
	return new(fmt.Sprintf("the controller, broker %d, cannot reach this broker; check that %s is reachable from the "+
		"controller and routes to this broker", leader, m.addr))
}

// raftServers are the members of the quorum, as its leader lists them.
type raftServers []*wire.PbServer

func (all raftServers) has(id string) bool {
	return slices.ContainsFunc(all, func(s *wire.PbServer) bool { return s.GetId() == id })
}

// of returns the server of a broker, or nil.
func (all raftServers) of(id metadata.BrokerID) *wire.PbServer {
	if i := slices.IndexFunc(all, func(s *wire.PbServer) bool { return s.GetBroker() == int32(id) }); i >= 0 {
		return all[i]
	}
	return nil
}

// findLeader finds the leader among the brokers that gossip knows, and returns it with its Raft
// configuration. A broker that was down when its server was removed has no other way to learn of
// that. A leader that has not committed the given index may be a deposed one in a network
// partition, and is ignored.
func (m *Member) findLeader(ctx context.Context, index uint64) (metadata.BrokerID, raftServers) {
	for _, g := range m.gossip.Members() {
		if g.Broker == int32(m.StoredMembership().Node) || g.ClusterID != m.StoredMembership().ClusterID {
			continue
		}
		id := metadata.BrokerID(g.Broker)
		if a := m.describeQuorum(ctx, id); a.GetLeads() && uint64(a.GetCommitIndex()) >= index {
			return id, a.GetServers()
		}
	}
	return metadata.NoBroker, nil
}

// describeQuorum returns nil unless the broker responds, which it does once it has opened the
// metadata log.
func (m *Member) describeQuorum(ctx context.Context, id metadata.BrokerID) *wire.PbQuorum {
	ctx, cancel := context.WithTimeout(ctx, 3*removalCheckInterval)
	defer cancel()
	a, err := wire.DescribeQuorumRPC.Call(ctx, m.transport, id, &wire.PbDescribeQuorum{})
	if err != nil {
		return nil
	}
	return a
}
