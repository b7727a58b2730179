package clusterjoin

import (
	"context"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// A starting broker waits firstPeerTimeout for a gossip peer, to detect a duplicate data directory before it takes part in the
// quorum. It then checks every duplicatePoll until it is registered.
const (
	firstPeerTimeout = 500 * time.Millisecond
	duplicatePoll    = 50 * time.Millisecond
	probeTimeout     = time.Second
)

// rejectDuplicate fails startup if a running broker has the same data directory id. Two servers
// with one id would vote twice and receive each other's messages. The check continues in the
// background during startup.
func (m *Member) rejectDuplicate(ctx context.Context) error {
	if !m.bootstrapper.Membership().HasSeenLog {
		return nil // the data directory is new
	}
	if len(m.seeds) > 0 {
		for end := time.Now().Add(firstPeerTimeout); len(m.gossip.Members()) == 0 && time.Now().Before(end); {
			if !timeutil.Sleep(ctx.Done(), duplicatePoll) {
				return nil
			}
		}
	}
	if err := m.checkDuplicate(ctx); err != nil {
		return err
	}
	m.o.Start("duplicate broker check", m.watchDuplicates)
	return nil
}

// watchDuplicates looks for a running duplicate of this broker until this broker is registered.
// After that, it is the duplicate that must stop.
func (m *Member) watchDuplicates(ctx context.Context) error {
	for timeutil.Sleep(ctx.Done(), duplicatePoll) {
		if c := m.cluster.Load(); c != nil && !c.Incarnation().IsZero() {
			return nil
		}
		if err := m.checkDuplicate(ctx); err != nil {
			return err
		}
	}
	return nil
}

// checkDuplicate fails if another process runs with this data directory's id.
func (m *Member) checkDuplicate(ctx context.Context) error {
	r := m.StoredMembership()
	if addr := m.findRunning(ctx, func(g gossip.Member) bool { return g.Directory == r.Directory }); addr != "" {
		return fmt.Errorf("broker %d at %s is alive, and this data directory is a copy of its data directory; start "+
			"the copy on a network from which the original broker is unreachable, or use a different --data "+
			"directory", r.Node, addr)
	}
	return nil
}

// findRunning probes the gossip members that match, and returns the address of one that runs, or
// "". Stale entries of this broker's earlier processes are harmless: they do not respond, or this
// process responds.
func (m *Member) findRunning(ctx context.Context, match func(gossip.Member) bool) string {
	for _, g := range m.gossip.Members() {
		if !match(g) || g.ClusterAddr == m.addr {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, probeTimeout)
		a, err := wire.JoinClusterRPC.CallAddr(limited, m.transport, g.ClusterAddr, &wire.PbJoin{Probe: true})
		cancel()
		if err == nil && toID(a.Directory) == g.Directory && a.Gossip != m.gossip.Addr() {
			return g.ClusterAddr
		}
	}
	return ""
}
