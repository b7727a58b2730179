package member

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
)

// removalCheck is how often a broker that waits for a leader checks whether it is still a member of
// the cluster.
const removalCheck = time.Second

// Barrier waits for the metadata log, as quorum.Quorum.Barrier does. It returns
// *quorum.RemovedError if this broker has been removed from its cluster, because then no leader
// would ever contact it.
func (m *Member) Barrier(ctx context.Context) error {
	q := m.quorum.Load()
	if !m.Record().Settled { // the broker is still joining, and is not a Raft server yet
		return q.Barrier(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	removed := make(chan bool, 1)
	go func() {
		defer close(removed)
		for n := 1; tick.Sleep(ctx.Done(), removalCheck); n++ {
			leader, lacks := m.checkMembership(ctx, q)
			m.cause.Store(m.causeOfWait(q, leader))
			// This broker's own log may end with a removal that was never committed, so give a
			// leader time to overwrite that entry.
			if lacks || n >= 3 && quorum.Excluded(q) {
				removed <- true
				cancel()
				return
			}
		}
	}()
	err := q.Barrier(ctx)
	cancel()
	if <-removed {
		return &quorum.RemovedError{Server: q.ServerID()}
	}
	return err
}

// watchRemoval ends with *quorum.RemovedError if this broker was removed while it was cut off. It
// would otherwise go on giving clients its old metadata. Barrier does the same during the start.
func (m *Member) watchRemoval(ctx context.Context) error {
	q := m.quorum.Load()
	for tick.Sleep(ctx.Done(), tick.Until(time.Now(), removalCheck)) {
		me, registered := q.Image().Broker(m.self.Load().Broker)
		if _, led := q.Leader(); led || !registered || me.Incarnation != m.o.Incarnation {
			continue
		}
		if _, lacks := m.checkMembership(ctx, q); lacks {
			return &quorum.RemovedError{Server: q.ServerID()}
		}
	}
	return nil
}

// causeOfWait explains why no leader contacts this broker. It returns nil if the only known cause
// is a lost majority.
func (m *Member) causeOfWait(q *quorum.Quorum, leader metadata.BrokerID) *string {
	if quorum.Excluded(q) {
		return new("its metadata log ends with its removal from the cluster")
	}
	if _, heard := q.Leader(); heard || leader == metadata.NoBroker {
		return nil
	}
	return new(fmt.Sprintf("broker %d leads the metadata log, but does not reach this broker: "+
		"check that %s leads here from there", leader, m.addr))
}

// checkMembership finds the leader among the brokers that gossip knows, and reports whether the
// leader's quorum lacks this broker. A broker that was away when it was removed has no other way to
// learn of the removal.
func (m *Member) checkMembership(ctx context.Context, q *quorum.Quorum) (leader metadata.BrokerID, lacks bool) {
	for _, g := range m.gossip.Members() {
		if g.Broker == int32(m.Record().Node) || g.ClusterID != m.Record().ClusterID {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, 3*removalCheck)
		a, err := wire.DescribeQuorum.Call(limited, m.link, metadata.BrokerID(g.Broker), &wire.PbDescribeQuorum{})
		cancel()
		// A leader that is behind this broker's log may be an old one that is cut off.
		if err == nil && a.GetLeads() && uint64(a.GetCommitIndex()) >= q.Stats().LastIndex {
			isSelf := func(s *wire.PbServer) bool { return s.GetId() == q.ServerID() }
			return metadata.BrokerID(g.Broker), !slices.ContainsFunc(a.GetServers(), isSelf)
		}
	}
	return metadata.NoBroker, false
}
