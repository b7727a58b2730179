package clusterjoin

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// explainInterval is how often a starting broker that waits for other brokers updates the reason
// that it reports.
const explainInterval = 500 * time.Millisecond

// withUnreachablePeers extends the reason for a wait with each peer that cannot be reached, and the
// error for that peer.
func (m *Member) withUnreachablePeers(reason string) string {
	lines := slices.Concat(m.gossip.JoinFailures(m.seeds), m.transport.DialFailures())
	return strings.Join(append([]string{reason}, lines...), "; ")
}

// WaitWithReason runs wait, and meanwhile reports reason together with the peers that cannot be
// reached.
func (m *Member) WaitWithReason(ctx context.Context, reason string, wait func(context.Context) error) error {
	m.o.OnWaiting(reason)
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for timeutil.Sleep(done, explainInterval) {
			m.o.OnWaiting(m.withUnreachablePeers(*cmp.Or(m.cause.Load(), &reason)))
		}
	})
	defer wg.Wait()
	defer close(done)
	return wait(ctx)
}

// gossipIPOf returns the IP address from which the broker with the given cluster address gossips.
// Brokers that have met can thus still reach each other while DNS is down or out of date.
func (m *Member) gossipIPOf(clusterAddr string) string {
	for _, g := range m.gossip.Members() {
		if g.ClusterAddr != clusterAddr {
			continue
		}
		if newest, ok := m.gossip.FindBroker(g.Broker); ok && newest.ClusterAddr == clusterAddr {
			g = newest
		}
		ip, _, _ := net.SplitHostPort(g.Addr)
		return ip
	}
	return ""
}
