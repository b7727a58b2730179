package configload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	lookupTimeout  = 2 * time.Second
	commandTimeout = 30 * time.Second
)

// Host is what configuration and start-up need to know about the machine. Tests supply their own.
type Host struct {
	name   string
	files  vfs.FS
	addrs  func() []netip.Addr            // of the network interfaces
	lookup func(name string) []netip.Addr // nil if the name does not resolve
	inUse  func(addr string) bool         // another socket listens on HOST:PORT
	shell  func(command string) (string, error)
	source func(to netip.Addr) netip.Addr // local address for packets to an address; invalid without a route

	realPath func(dir string) string
}

// LocalHost returns this machine as it is now, for one goroutine.
func LocalHost() *Host {
	name, _ := os.Hostname() // without a name, an address is advertised
	return &Host{
		name: name, files: vfs.OS(), addrs: sync.OnceValue(interfaceAddrs), lookup: cachedLookup(lookupHost),
		inUse: AddrInUse, shell: runShell, source: routeSource, realPath: realPath,
	}
}

// otherHost returns an empty machine, of which only the name is known.
func otherHost(name string) *Host {
	h := LocalHost()
	h.name, h.files = name, vfs.NewMem(0)
	h.addrs = func() []netip.Addr { return nil }
	h.lookup = func(string) []netip.Addr { return nil }
	return h
}

// cachedLookup wraps a DNS lookup with a cache, because a name that does not resolve can take
// seconds.
func cachedLookup(lookup func(string) []netip.Addr) func(string) []netip.Addr {
	known := map[string][]netip.Addr{}
	return func(name string) []netip.Addr {
		if _, ok := known[name]; !ok {
			known[name] = lookup(name)
		}
		return known[name]
	}
}

// advertisedName returns the host to advertise for a listener that binds all interfaces: the
// machine's name if it resolves to an address other than loopback, else the first global address.
func (h *Host) advertisedName() string {
	if slices.ContainsFunc(h.resolve(h.name), netip.Addr.IsGlobalUnicast) {
		return h.name
	}
	addr, _ := h.globalAddr()
	return addr
}

// globalAddr returns the first address that other machines may reach, IPv4 before IPv6; without one, loopback and false.
func (h *Host) globalAddr() (string, bool) {
	for _, v4 := range []bool{true, false} {
		for _, a := range h.addrs() {
			if a.IsGlobalUnicast() && a.Is4() == v4 {
				return a.String(), true
			}
		}
	}
	return "127.0.0.1", false
}

// ownAddr returns the address of this machine that a name stands for. A host name that /etc/hosts maps to loopback, as on
// Debian, has none: other machines resolve it differently.
func (h *Host) ownAddr(name string) (string, bool) {
	for _, a := range h.resolve(name) {
		if IsLoopback(name) || a.IsGlobalUnicast() && slices.Contains(h.addrs(), a) {
			return a.String(), true
		}
	}
	return "", false
}

// isOwnName reports whether a name or address refers to this machine. It does not rely on DNS
// alone, which learns of a new container late.
func (h *Host) isOwnName(name string) bool {
	if short, _, _ := strings.Cut(name, "."); name == h.name || short == h.name {
		return true
	}
	return slices.ContainsFunc(h.resolve(name), func(a netip.Addr) bool { return a.IsLoopback() || slices.Contains(h.addrs(), a) })
}

// isForeign reports whether an address belongs to another machine.
func (h *Host) isForeign(a netip.Addr) bool {
	return !a.IsLoopback() && !a.IsUnspecified() && !slices.Contains(h.addrs(), a.WithZone(""))
}

// isLoopbackAlias reports whether a name resolves to loopback on this machine, although other
// machines may resolve it to this machine's real address.
func (h *Host) isLoopbackAlias(name string) bool {
	return isName(name) && !IsLoopback(name) && slices.ContainsFunc(h.resolve(name), netip.Addr.IsLoopback)
}

// CheckAdvertisedAddr returns an error if a broker advertises a loopback address although --join
// lists another machine and no loopback address.
func (h *Host) CheckAdvertisedAddr(t config.Cluster, clusterAddr string) error {
	if !IsLoopback(hostOf(clusterAddr)) {
		return nil
	}
	remote := false
	for _, addr := range t.Join {
		if IsLoopback(hostOf(addr)) {
			return nil
		}
		remote = remote || slices.ContainsFunc(h.resolve(hostOf(addr)), h.isForeign)
	}
	if !remote {
		return nil
	}
	return fmt.Errorf("--join lists other machines, but they cannot reach this broker at %s; set --listen to this "+
		"machine's host name or address", clusterAddr)
}

// sourceAddr returns this machine's address on the route to the first of peers that is not
// loopback. On a machine with several networks, that is the address to which the peer can reply.
func (h *Host) sourceAddr(peers []string) (string, bool) {
	for _, peer := range peers {
		for _, to := range h.resolve(hostOf(peer)) {
			if from := h.source(to); to.IsGlobalUnicast() && from.IsGlobalUnicast() {
				return from.String(), true
			}
		}
	}
	return "", false
}

// clusterNetworkAddrs returns this machine's addresses on the routes to the peers, followed by its
// addresses to which the names resolve. If there are none, for example because the peers have no
// DNS records yet, it returns the first global address, provided that it is private or the only one
// of its IP version.
func (h *Host) clusterNetworkAddrs(peers []string, names ...string) (addrs []string) {
	for _, peer := range peers {
		for _, to := range h.resolve(hostOf(peer)) {
			if from := h.source(to); to.IsGlobalUnicast() && from.IsGlobalUnicast() {
				addrs = append(addrs, from.String())
			}
		}
	}
	for _, name := range slices.DeleteFunc(names, isWildcard) {
		for _, a := range h.resolve(name) {
			if a.IsGlobalUnicast() && !h.isForeign(a) {
				addrs = append(addrs, a.String())
			}
		}
	}
	first, global := h.globalAddr()
	if len(addrs) > 0 || !global {
		return addrs
	}
	guess := netip.MustParseAddr(first)
	isOther := func(a netip.Addr) bool { return a != guess && a.IsGlobalUnicast() && a.Is4() == guess.Is4() }
	if !guess.IsPrivate() && slices.ContainsFunc(h.addrs(), isOther) {
		return nil
	}
	return []string{first}
}

// routeSource asks the routing table. Connecting a UDP socket sends nothing.
func routeSource(to netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, config.DefaultGossipPort)))
	if err != nil {
		return netip.Addr{}
	}
	defer func() { _ = c.Close() }() // nothing was written
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

func (h *Host) resolve(name string) []netip.Addr {
	if name == "localhost" {
		name = "127.0.0.1"
	}
	if a, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{a}
	}
	return h.lookup(name)
}

func (h *Host) exists(path string) bool {
	_, err := h.files.Stat(path)
	return err == nil
}

// IsLoopback reports whether a host name or address is reachable from this machine only.
func IsLoopback(name string) bool { return name == "localhost" || net.ParseIP(name).IsLoopback() }

func isWildcard(name string) bool { return name == "" || net.ParseIP(name).IsUnspecified() }

func interfaceAddrs() []netip.Addr {
	var out []netip.Addr
	interfaces, _ := net.Interfaces() // an error is treated like a machine without a network
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && i.Flags&net.FlagUp != 0 {
				out = append(out, p.Addr())
			}
		}
	}
	return out
}

// lookupHost resolves a host name. It puts IPv4 addresses first, so that the first address is the
// one that net.Listen binds.
func lookupHost(name string) []netip.Addr {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
	for i := range addrs {
		addrs[i] = addrs[i].Unmap()
	}
	slices.SortStableFunc(addrs, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return addrs
}

// AddrInUse reports whether another socket listens on HOST:PORT.
func AddrInUse(addr string) bool {
	l, err := net.Listen("tcp", addr)
	if err == nil {
		_ = l.Close()
	}
	return errors.Is(err, syscall.EADDRINUSE)
}

// runShell returns a command's output. Empty output is an error, since a pipeline hides the failure of its first command.
func runShell(command string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Stderr, cmd.WaitDelay = &stderr, time.Second
	b, err := cmd.Output()
	out := strings.TrimSpace(string(b))
	if err == nil && out == "" {
		err = errors.New("the command produced no output")
	}
	if err != nil && stderr.Len() > 0 {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return out, err
}

// AdvertisedClusterAddr is the cluster port's address for other brokers: the given one, with the
// bound port for port 0. For a wildcard without a given address it is this host's first global
// address.
func (h *Host) AdvertisedClusterAddr(t config.Cluster, bound *net.TCPAddr) (string, error) {
	port := strconv.Itoa(bound.Port)
	if name, given, err := net.SplitHostPort(t.ClusterAdvertise); err == nil && given == "0" {
		return net.JoinHostPort(name, port), nil
	}
	if t.ClusterAdvertise != "" {
		return t.ClusterAdvertise, nil
	}
	if !bound.IP.IsUnspecified() {
		return bound.String(), nil
	}
	addr, global := h.globalAddr()
	if !global && len(t.Join) > 0 {
		return "", fmt.Errorf("%s binds to all interfaces, but none of them has an address that other brokers can "+
			"reach; set --cluster-advertise", bound)
	}
	return net.JoinHostPort(addr, port), nil
}

// AdvertisedGossipAddr returns the gossip address to advertise, which is on the network of the
// advertised cluster port. By default, memberlist picks any private address and fails on a host
// that has none. The address of a proxy is not used, because it may not forward gossip.
func (h *Host) AdvertisedGossipAddr(t config.Cluster, clusterAddr string) string {
	bind, port := hostOf(t.GossipAddr), cmp.Or(portOf(t.GossipAdvertise), "0")
	if hostOf(t.GossipAdvertise) != "" || t.GossipAdvertise == "" && !isWildcard(bind) {
		return t.GossipAdvertise
	}
	if !isWildcard(bind) {
		return net.JoinHostPort(bind, port)
	}
	addr, ok := h.ownAddr(hostOf(clusterAddr))
	if !ok {
		addr, ok = h.sourceAddr(t.Join)
	}
	if !ok {
		addr, _ = h.globalAddr()
	}
	return net.JoinHostPort(addr, port)
}
