package protocol

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/karstlog/karst/protocol/errorstats"
)

// ConnectionLimits limits the number of connections to the listeners that are not Unlimited. 0
// means no limit.
type ConnectionLimits struct {
	Max      int                // for the whole server (max.connections)
	MaxPerIP int                // per address (max.connections.per.ip); -1 allows only the addresses in PerIP
	PerIP    map[netip.Addr]int // instead of MaxPerIP, for these (max.connections.per.ip.overrides)

	PerListener map[string]int // in addition to Max, by name (listener.name.NAME.max.connections)

	// OpenFileLimit is the process's open file limit if Max is derived from it and not from
	// max.connections.
	OpenFileLimit uint64
}

// SetConnectionLimits changes the limits while the server runs. Open connections stay open, even if
// they exceed a new limit.
func (s *Server) SetConnectionLimits(l ConnectionLimits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opts.MaxConnections, s.opts.MaxConnectionsPerIP, s.opts.ConnectionsPerIP = l.Max, l.MaxPerIP, l.PerIP
	s.mu.perListener, s.opts.OpenFileLimit = l.PerListener, l.OpenFileLimit
}

// describeLimitLocked returns the error name and the reason under which errorstats.Counters counts
// a connection that exceeds a limit.
func (s *Server) describeLimitLocked(reached connectionLimit, l *listener, ip netip.Addr) (name, reason string) {
	name, reason = errorstats.NameConnectionLimit, fmt.Sprintf("max.connections allows %d connections", s.opts.MaxConnections)
	switch limit, own := s.opts.ConnectionsPerIP[ip]; {
	case reached == addressLimit && own:
		return name, fmt.Sprintf("max.connections.per.ip.overrides allows %d connections from %s", limit, ip)
	case reached == addressLimit:
		limit = max(0, s.opts.MaxConnectionsPerIP)
		return name, fmt.Sprintf("max.connections.per.ip allows %d connections from %s", limit, ip)
	case reached == listenerLimit:
		reason = fmt.Sprintf("listener.name.%s.max.connections allows %d connections",
			strings.ToLower(l.Name), s.mu.perListener[l.Name])
	case s.opts.OpenFileLimit != 0:
		name, reason = errorstats.NameNoFileDescriptors, fmt.Sprintf(
			"the limit of %d open files lowers max.connections to %d", s.opts.OpenFileLimit, s.opts.MaxConnections)
	}
	if most := s.busiestLocked(); s.mu.perIP[most] > 0 {
		reason += fmt.Sprintf(", and the address with the most connections is %s (%d)", most, s.mu.perIP[most])
	}
	return name, reason
}

// busiestLocked returns the address with the most connections. It searches at most once a second,
// so that rejecting a connection stays cheap.
func (s *Server) busiestLocked() netip.Addr {
	if now := s.now(); now >= s.mu.busiestUntil {
		s.mu.busiestUntil = now + time.Second
		for ip, n := range s.mu.perIP {
			if n > s.mu.perIP[s.mu.busiest] {
				s.mu.busiest = ip
			}
		}
	}
	return s.mu.busiest
}
