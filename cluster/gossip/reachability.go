package gossip

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vnet"
)

// rememberAddr stores a broker's gossip address for CanReach. The address is kept after gossip
// declares the broker dead, because a blocked port can be the cause of that.
func (g *Gossip) rememberAddr(m Member, s MemberState) {
	if s == MemberAlive {
		g.lastAddrs.Store(m.Broker, m.Addr)
	}
}

// CanReach reports whether a broker's gossip port accepts a TCP connection. The member list does
// not show this: a member stays alive through UDP alone, although nobody can then join through it.
func (g *Gossip) CanReach(ctx context.Context, broker int32) bool {
	addr, ok := g.lastAddrs.Load(broker)
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var reached atomic.Bool
	var dials sync.WaitGroup
	for more := true; more; more = timeutil.Sleep(ctx.Done(), probeTimeout) { // retry, so that a lost packet is not taken for a blocked port
		dials.Go(func() {
			if conn, err := vnet.OrRealNetwork(g.o.Net).DialContext(ctx, "tcp", addr.(string)); err == nil {
				_ = conn.Close()
				reached.Store(true)
				cancel()
			}
		})
	}
	dials.Wait()
	return reached.Load()
}
