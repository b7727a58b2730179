package configload

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Three things must agree before brokers can communicate: the address that a port is bound to, the
// host that is advertised to the other brokers, and the hosts in the certificate. An operator gives
// one name for all three. But a name may resolve to loopback on this machine (Debian writes
// "127.0.1.1 NAME" into /etc/hosts) or have several addresses, and earlier releases advertised the
// bound address instead of the name. This file determines the first two before any port opens, and
// checks the third.

// addressChooser holds the state while chooseAddresses chooses the addresses.
type addressChooser struct {
	l       *loader
	b       *config.Broker
	remote  bool // --join lists another machine
	upgrade bool // the data was in a cluster under a release that advertised addresses only
	widened bool // the name of the cluster port resolves to loopback, so it listens on other addresses too
}

// chooseAddresses chooses the addresses to bind, and the host that is advertised for the cluster
// port.
func (l *loader) chooseAddresses(b *config.Broker) {
	record, member, _ := bootstrap.LoadMembership(l.host.files, b.Data) // startup reports a corrupt record
	p := &addressChooser{l: l, b: b, upgrade: member && l.existing && !record.AdvertisesHostName}
	c := &b.Cluster
	given := hostOf(c.ClusterAddr)
	l.verifyCertificates(b, c.Enabled || member)
	p.resolveJoinHosts()
	p.bindAll(c.Enabled || member)
	if !c.Enabled && !member {
		return
	}
	p.advertiseGossip()
	hosts := p.clusterHosts(given)
	if len(hosts) == 0 {
		return // startup reports that no interface is reachable
	}
	host := p.firstCertifiedHost(hosts)
	c.ClusterAdvertise = net.JoinHostPort(host, cmp.Or(portOf(c.ClusterAdvertise), "0"))
}

// resolveJoinHosts determines whether the addresses of --join are on other machines. A name that
// does not resolve yet counts as another machine, unless several brokers run on this machine.
func (p *addressChooser) resolveJoinHosts() {
	c, unresolved, local := p.b.Cluster, false, false
	for _, addr := range c.Join {
		switch ips := p.l.host.resolve(hostOf(addr)); {
		case addr == c.GossipAddr && len(ips) < 2:
		case len(ips) == 0:
			unresolved = true
		case slices.ContainsFunc(ips, p.l.host.isForeign):
			p.remote = true
		case ips[0].IsLoopback():
			local = true
		}
	}
	p.remote = p.remote || unresolved && !local
}

func (p *addressChooser) bindAll(clustered bool) {
	b, c := p.b, &p.b.Cluster
	all := []string{b.HTTPAddr, b.RESTPort.Addr, b.RegistryPort.Addr}
	if clustered {
		all = append(all, c.ClusterAddr, c.GossipAddr)
	}
	for _, l := range b.Listeners {
		all = append(all, l.Addr())
	}
	for i, l := range b.Listeners {
		auth := b.Security[l.Name]
		authenticated := auth.SASL != nil || auth.TLS != nil && auth.TLS.ClientAuth == "required"
		b.Listeners[i].Host = hostOf(p.bind(portSpec{l.Addr(), "listeners", b.Advertised[i].Host, authenticated}, all))
	}
	bindHTTP := func(given *string, option string) {
		if addr := p.bind(portSpec{*given, option, "", b.AuthenticatesClients()}, all); addr != *given {
			b.HTTPHosts, *given = append(b.HTTPHosts, hostOf(*given)), addr
		}
	}
	bindHTTP(&b.HTTPAddr, "karst.http.addr")
	bindHTTP(&b.RESTPort.Addr, "karst.rest.addr")
	bindHTTP(&b.RegistryPort.Addr, "karst.registry.addr")
	if clustered {
		mutualTLS, keyed := c.TLSCert != "" && c.TLS == config.ClusterTLSRequire, c.GossipKeyFile != ""
		addr := p.bind(portSpec{c.ClusterAddr, "karst.cluster.addr", hostOf(c.ClusterAdvertise), mutualTLS}, all)
		p.widened = addr != c.ClusterAddr && (hostOf(addr) == "" || b.ExtraHosts[addr] != nil)
		c.ClusterAddr = addr
		c.GossipAddr = p.bind(portSpec{c.GossipAddr, "karst.gossip.addr", hostOf(c.GossipAdvertise), keyed}, all)
	}
}

// portSpec is the configuration of one port.
type portSpec struct {
	addr, option   string
	advertisedHost string // may be empty
	authenticated  bool
}

// bind returns the address on which a port listens. all lists every address that the broker binds.
//
// If --join leads to other machines, a name that resolves to loopback here is not enough. A port
// with authentication then listens on all interfaces. Any other port listens only on the cluster's
// network, and on loopback for local clients.
func (p *addressChooser) bind(spec portSpec, all []string) string {
	addr := spec.addr
	name, port := hostOf(addr), portOf(addr)
	if !isName(name) || IsLoopback(name) {
		return addr
	}
	ips := p.l.host.resolve(name)
	own := slices.IndexFunc(ips, func(a netip.Addr) bool { return !p.l.host.isForeign(a) })
	switch {
	case own < 0:
		return addr // startup reports the error
	case !ips[own].IsLoopback() && len(ips) == 1:
		return addr
	case !ips[own].IsLoopback():
		return net.JoinHostPort(ips[own].String(), port)
	}
	wide := net.JoinHostPort("", port)
	shared := port != "0" && slices.ContainsFunc(all, func(o string) bool { return o != addr && portOf(o) == port })
	advice := "listen on a non-loopback address of this machine"
	switch {
	case !p.remote:
		advice += ", or list another machine in --join"
	case shared || p.l.host.inUse(wide) && !p.l.host.inUse(addr):
		advice = "choose a free port (port " + port + " is in use on another address)"
	case spec.authenticated:
		return wide
	default:
		if hosts := p.l.host.clusterNetworkAddrs(p.b.Cluster.Join, name, spec.advertisedHost); len(hosts) > 0 {
			return p.bindTo(append(hosts, ips[own].String(), "127.0.0.1"), port)
		}
		advice += " (no host in --join resolves to an address to which this machine has a route)"
	}
	if p.l.given(spec.option) {
		p.l.warn(fmt.Sprintf("%s resolves to %s on this machine, so other machines cannot connect to %s; to allow "+
			"remote connections, %s",
			name, ips[own], addr, advice), spec.option)
	}
	return addr
}

// bindTo returns the address of a port on the first host, and records the other hosts for it.
func (p *addressChooser) bindTo(hosts []string, port string) string {
	addr := net.JoinHostPort(hosts[0], port)
	if p.b.ExtraHosts == nil {
		p.b.ExtraHosts = map[string][]string{}
	}
	extra := slices.DeleteFunc(slices.Clone(hosts), func(h string) bool { return h == hosts[0] })
	slices.Sort(extra)
	p.b.ExtraHosts[addr] = slices.Compact(extra)
	return addr
}

// advertiseGossip drops an advertised loopback host, which would make other brokers connect to
// their own machines. AdvertisedGossipAddr then chooses a host.
func (p *addressChooser) advertiseGossip() {
	c := &p.b.Cluster
	name := hostOf(c.GossipAdvertise)
	if c.GossipAdvertise != "" && (isWildcard(name) || p.remote && p.l.host.isLoopbackAlias(name)) {
		c.GossipAdvertise = net.JoinHostPort("", portOf(c.GossipAdvertise))
	}
}

// clusterHosts lists the hosts under which others may reach the cluster port, the best first. given
// is the host of karst.cluster.addr as the operator wrote it.
func (p *addressChooser) clusterHosts(given string) []string {
	c := p.b.Cluster
	if advertised := hostOf(c.ClusterAdvertise); !isWildcard(advertised) {
		return []string{advertised}
	}
	switch {
	case p.widened && hostOf(c.ClusterAddr) == "":
		return append([]string{given}, p.ownHosts()...)
	case p.widened:
		return []string{given, hostOf(c.ClusterAddr)}
	case isWildcard(given):
		return p.ownHosts()
	case !isName(given):
		return []string{given}
	}
	ips := p.l.host.resolve(hostOf(c.ClusterAddr))
	if len(ips) == 0 {
		return []string{given}
	}
	// Brokers that have so far used the IP address may be unable to resolve the host name, unless
	// --join lists that name. A name that also resolves to other machines does not identify this
	// machine.
	inJoin := slices.ContainsFunc(c.Join, func(addr string) bool { return strings.EqualFold(hostOf(addr), given) })
	if p.upgrade && !inJoin || slices.ContainsFunc(p.l.host.resolve(given), p.l.host.isForeign) {
		return []string{ips[0].String(), given}
	}
	return []string{given, ips[0].String()}
}

// ownHosts returns this machine's addresses and names, under which a port on every interface can be
// reached.
func (p *addressChooser) ownHosts() (hosts []string) {
	c := p.b.Cluster
	if a, ok := p.l.host.sourceAddr(c.Join); ok && !p.upgrade {
		hosts = append(hosts, a)
	}
	first, global := p.l.host.globalAddr()
	if !global && p.remote {
		return nil
	}
	hosts = append(hosts, first)
	leaf := p.clusterCertificate()
	if leaf == nil {
		return hosts
	}
	names := []string{p.l.host.name}
	for _, l := range p.b.Advertised {
		names = append(names, l.Host)
	}
	for _, name := range append(names, certs.Hosts(leaf)...) {
		if name == "" || strings.HasPrefix(name, "*") || p.remote && IsLoopback(name) {
			continue
		}
		if ips := p.l.host.resolve(name); len(ips) > 0 && !slices.ContainsFunc(ips, p.l.host.isForeign) {
			hosts = append(hosts, name)
		}
	}
	return hosts
}

// clusterCertificate returns the certificate of the cluster port. It returns nil without TLS, and
// for files that startup will reject.
func (p *addressChooser) clusterCertificate() *x509.Certificate {
	c := p.b.Cluster
	if c.TLSCert == "" || c.TLS == config.ClusterTLSOff {
		return nil
	}
	m, err := certs.Config{KeyStore: c.TLSCert, KeyFile: c.TLSKey}.Load()
	if err != nil {
		return nil
	}
	return m.Certificate.Leaf
}

// firstCertifiedHost returns the first of the hosts for which the cluster certificate is valid. If
// there is no such host, no other broker would accept this broker. The settings are then rejected
// if the broker could only form a new cluster or wait indefinitely.
func (p *addressChooser) firstCertifiedHost(hosts []string) string {
	leaf := p.clusterCertificate()
	if leaf == nil {
		return hosts[0]
	}
	if i := slices.IndexFunc(hosts, func(h string) bool { return leaf.VerifyHostname(h) == nil }); i >= 0 {
		return hosts[i]
	}
	const option = "karst.cluster.tls.cert"
	c, text := &p.b.Cluster, DescribeHostMismatch(leaf, hosts[0])
	switch {
	case p.l.existing || p.l.o.Embedded:
		p.l.warn(text, option)
	case c.TLS == config.ClusterTLSRequire || c.Bootstrap || len(c.Join) == 0:
		p.l.rejectWith(text, option)
	default:
		p.l.warn(text, option)
		p.b.BootstrapError = cmp.Or(p.b.BootstrapError, fmt.Errorf("%s: %s", option, text))
	}
	return hosts[0]
}

// DescribeHostMismatch explains that a broker's certificate is not valid for the host that it
// advertises.
func DescribeHostMismatch(leaf *x509.Certificate, host string) string {
	return fmt.Sprintf("the certificate is valid for %s, but other brokers connect to this broker as %s and would "+
		"reject it; issue a new certificate with `kctl cluster certs %[2]s`, or set --cluster-advertise to a host "+
		"that the certificate covers",
		describeHosts(leaf), humanize.ShellQuote(host))
}

func describeHosts(leaf *x509.Certificate) string {
	return cmp.Or(strings.Join(certs.Hosts(leaf), ", "), "no host")
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr) // parseBroker has checked it
	return host
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return host != "" && err != nil
}
