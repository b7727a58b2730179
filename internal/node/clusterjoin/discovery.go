package clusterjoin

import (
	"context"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// A broker looks for the members that are missing from gossip, at the addresses in its metadata log
// and at those of --join. It is enough that one of two brokers knows where the other is: once they
// gossip, addrOf has the current address of each, and of every broker that either has met.

// searchBackoff is short at first, because brokers often start together.
var searchBackoff = timeutil.Backoff{First: 100 * time.Millisecond, Max: time.Second}

// searchMissing brings missing brokers into gossip until ctx ends. Each address is tried on its
// own, so that a machine that drops packets delays no other.
func (m *Member) searchMissing(ctx context.Context) error {
	var searches sync.WaitGroup
	defer searches.Wait()
	var running sync.Map // the addresses that are being tried
	for n := 0; ; n++ {
		for _, addr := range m.missingAddrs() {
			if _, busy := running.LoadOrStore(addr, true); !busy {
				searches.Go(func() {
					defer running.Delete(addr)
					m.dialGossip(ctx, addr)
				})
			}
		}
		if !timeutil.Sleep(ctx.Done(), timeutil.UntilTick(time.Now(), searchBackoff.Delay(n))) {
			return nil
		}
	}
}

// dialGossip asks a cluster port for its gossip address, and dials that. The transport and gossip
// each record the reason for a failure.
func (m *Member) dialGossip(ctx context.Context, clusterAddr string) {
	ctx, cancel := context.WithTimeout(ctx, 2*probeTimeout)
	defer cancel()
	a, err := wire.JoinClusterRPC.CallAddr(ctx, m.transport, clusterAddr, &wire.PbJoin{Probe: true})
	if err == nil && a.Gossip != "" {
		_ = m.gossip.Redial(ctx, a.Gossip)
	}
}

// missingAddrs returns the cluster addresses of the other brokers that gossip does not list.
func (m *Member) missingAddrs() (missing []string) {
	q := m.quorum.Load()
	if q == nil {
		return nil
	}
	for id, addrs := range q.BrokerAddresses() {
		if _, alive := m.gossip.FindBroker(int32(id)); !alive && id != m.self.Load().Broker {
			missing = append(missing, addrs...)
		}
	}
	return missing
}

// seedsIfMissing returns the addresses of --join while gossip lists no member or is missing a
// broker.
func (m *Member) seedsIfMissing(known []gossip.Member) []string {
	if len(known) == 0 || len(m.missingAddrs()) > 0 {
		return m.seeds
	}
	return nil
}
