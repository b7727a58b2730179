package member

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
)

// removalCheck is how often a broker that waits for a leader checks whether it still belongs.
const removalCheck = time.Second

// Barrier is that of the metadata log. It returns *quorum.RemovedError if this broker has been
// removed from its cluster, because then no leader would ever call.
func (m *Member) Barrier(ctx context.Context) error {
	q := m.quorum.Load()
	if !m.Record().Settled { // it joins, and is no server yet
		return q.Barrier(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	removed := make(chan bool, 1)
	go func() {
		defer close(removed)
		for n := 1; tick.Sleep(ctx.Done(), removalCheck); n++ {
			// Its own log may end with a removal that was never committed. A leader gets time to mend that.
			if m.leaderLacks(ctx, q) || n >= 3 && quorum.Excluded(q) {
				removed <- true
				cancel()
				return
			}
		}
	}()
	err := q.Barrier(ctx)
	if cancel(); <-removed {
		return &quorum.RemovedError{Server: q.ServerID()}
	}
	return err
}

// leaderLacks asks the brokers that gossip knows. A broker that was down at its removal has no
// other way to learn of it.
func (m *Member) leaderLacks(ctx context.Context, q *quorum.Quorum) bool {
	for _, g := range m.gossip.Members() {
		if g.Broker == int32(m.Record().Node) || g.ClusterID != m.Record().ClusterID {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, 3*removalCheck)
		a, err := wire.DescribeQuorum.Call(limited, m.link, metadata.BrokerID(g.Broker), &wire.PbDescribeQuorum{})
		cancel()
		// A leader that is behind this broker's log may be an old one that is cut off.
		if err == nil && a.GetLeads() && uint64(a.GetCommitIndex()) >= q.Stats().LastIndex {
			return !slices.ContainsFunc(a.GetServers(), func(s *wire.PbServer) bool { return s.GetId() == q.ServerID() })
		}
	}
	return false
}
