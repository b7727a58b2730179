package node

import (
	"cmp"
	"net"
	"net/netip"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
)

// clientListeners returns the configured listeners without the optional ones whose address is in use.
func (n *Node) clientListeners() []config.Listener {
	c := n.o.Config
	return slices.DeleteFunc(slices.Clone(c.Listeners), func(l config.Listener) bool {
		taken := slices.Contains(c.OptionalAddrs, l.Addr()) && configload.AddrInUse(l.Addr())
		if taken {
			n.log.Warn("the address of a default listener is in use; starting without this listener",
				"listener", l.String())
		}
		return taken
	})
}

// endpoints returns the advertised address of each listener, with port 0 replaced by the bound port.
func (n *Node) endpoints() []metadata.Endpoint {
	var out []metadata.Endpoint
	for _, a := range n.o.Config.Advertised {
		bound, open := n.server.Addr(a.Name).(*net.TCPAddr)
		if !open {
			continue
		}
		port := cmp.Or(a.Port, int32(bound.Port))
		out = append(out, metadata.Endpoint{Name: a.Name, Host: a.Host, Port: port, Security: a.Protocol})
	}
	return out
}

// resolveIPLimits resolves max.connections.per.ip.overrides; a name that does not resolve is
// ignored.
func resolveIPLimits(overrides map[string]int32) map[netip.Addr]int {
	out := make(map[netip.Addr]int, len(overrides))
	for host, limit := range overrides {
		addrs, err := net.LookupIP(host)
		if err != nil {
			continue
		}
		for _, a := range addrs {
			if ip, ok := netip.AddrFromSlice(a); ok {
				out[ip.Unmap()] = int(limit)
			}
		}
	}
	return out
}
