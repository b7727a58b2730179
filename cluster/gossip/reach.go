package gossip

import (
	"context"
	"net"
)

// rememberAddr keeps a broker's address beyond its death, which a closed port causes too.
func (g *Gossip) rememberAddr(m Member, s State) {
	if s == Alive {
		g.lastAddrs.Store(m.Broker, m.Addr)
	}
}

// Reaches reports whether a broker's gossip port accepts a TCP connection. The list of members
// cannot tell: they stay alive through UDP alone, although nobody can then join through them.
func (g *Gossip) Reaches(ctx context.Context, broker int32) bool {
	addr, ok := g.lastAddrs.Load(broker)
	if !ok {
		return false
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr.(string))
	return err == nil && conn.Close() == nil
}
