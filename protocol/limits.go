package protocol

import "net/netip"

// ConnectionLimits limits the number of connections to the listeners that are not Unlimited. 0
// means no limit.
type ConnectionLimits struct {
	Max      int                // for the whole server (max.connections)
	MaxPerIP int                // from one address (max.connections.per.ip); -1: only those of PerIP
	PerIP    map[netip.Addr]int // instead of MaxPerIP, for these (max.connections.per.ip.overrides)

	PerListener map[string]int // in addition to Max, by name (listener.name.NAME.max.connections)
}

// SetConnectionLimits changes the limits while the server runs. Connections that are open stay, also above a limit.
func (s *Server) SetConnectionLimits(l ConnectionLimits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opts.MaxConnections, s.opts.MaxConnectionsPerIP, s.opts.ConnectionsPerIP = l.Max, l.MaxPerIP, l.PerIP
	s.mu.perListener = l.PerListener
}
