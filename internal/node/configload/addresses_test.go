package configload

import (
	"crypto/x509"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/util/uuid"
)

// addressCase is a startup on testHost, which has the address 198.51.100.1 and, on the route to the
// other brokers, 192.0.2.1.
type addressCase struct {
	name, file   string
	covers       string // hosts of the cluster port's certificate; empty: none
	data         string // "release" or "own": who wrote the data of this member; empty: new data
	busy         string // an address that another process listens on
	validateOnly bool
	addrs        string // of the machine; empty: those of testHost
	// The bound addresses of the listener, the HTTP port and the cluster port, and the advertised
	// hosts of the cluster port and of gossip.
	binds, advertised string
	extra             string // the further hosts of the listener
	wantErr, warned   string
}

func keyStore(t *testing.T, hosts string) string {
	p := certstest.NewCA("ca").Issue("broker", func(c *x509.Certificate) {
		c.IPAddresses = nil
		for host := range strings.FieldsSeq(hosts) {
			if ip := net.ParseIP(host); ip != nil {
				c.IPAddresses = append(c.IPAddresses, ip)
			} else {
				c.DNSNames = append(c.DNSNames, host)
			}
		}
	})
	return certstest.WriteTempFile(t, p.CertPEM+p.KeyPEM)
}

func (c addressCase) options(t *testing.T) Options {
	file := "karst.data=/d " + c.file
	if c.covers != "" {
		file += strings.ReplaceAll(" karst.cluster.tls.cert=F karst.cluster.tls.key=F karst.cluster.tls.ca=F", "F",
			keyStore(t, c.covers))
	}
	o := loadCase{file: strings.ReplaceAll(file, " ", "\n")}.options(t)
	o.ValidateOnly = c.validateOnly
	if c.addrs != "" {
		o.host.addrs = func() []netip.Addr { return addrs(c.addrs) }
	}
	o.host.inUse = func(addr string) bool { return addr == c.busy }
	o.host.lookup = func(name string) []netip.Addr {
		return addrs(map[string]string{
			"k1": "192.0.2.1", "k2": "192.0.2.2", "debian": "127.0.1.1", "both": "127.0.1.1 192.0.2.1",
			"all": "192.0.2.2 192.0.2.1", "dual": "192.0.2.1 2001:db8::1", "six": "2001:db8::1", "lo2": "127.0.0.2",
		}[name])
	}
	if c.data != "" {
		record := bootstrap.Membership{Directory: uuid.UUID{1}, HasSeenLog: true, AdvertisesHostName: c.data == "own"}
		if err := bootstrap.SaveMembership(o.host.files, "/d", record); err != nil {
			t.Fatal(err)
		}
		if err := o.host.files.MkdirAll("/d/raft", 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return o
}

func (c addressCase) check(t *testing.T) {
	o := c.options(t)
	l, err := Load(o)
	if c.wantErr != "" || err != nil {
		if c.wantErr == "" || err == nil || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("error %v, want %q", err, c.wantErr)
		}
		return
	}
	warnings := ""
	for _, w := range l.Warnings {
		warnings += w.String()
	}
	if !strings.Contains(warnings, c.warned) || c.warned == "" && warnings != "" {
		t.Errorf("warnings %q, want %q", warnings, c.warned)
	}
	b := l.Broker
	binds := b.Listeners[0].Addr() + " " + b.HTTPAddr + " " + b.Cluster.ClusterAddr
	if c.binds != "" && binds != c.binds {
		t.Errorf("listens on %s, want %s", binds, c.binds)
	}
	if extra := strings.Join(b.ExtraHosts[b.Listeners[0].Addr()], " "); extra != c.extra {
		t.Errorf("also listens on %q, want %q", extra, c.extra)
	}
	cluster := b.Cluster.ClusterAdvertise
	advertised := strings.TrimSpace(hostOf(cluster) + " " + hostOf(o.host.AdvertisedGossipAddr(b.Cluster, cluster)))
	if b.Cluster.Enabled && advertised != c.advertised {
		t.Errorf("advertises %q, want %q", advertised, c.advertised)
	}
}

func checkAddresses(t *testing.T, cases []addressCase) {
	for _, c := range cases {
		t.Run(c.name, c.check)
	}
}

func TestHostNameThatResolvesToLoopbackAlsoBindsReachableAddress(t *testing.T) {
	const debian = "listeners=debian:9092 karst.http.addr=debian:9644 "
	const narrow, route = "debian:9092 debian:9644 debian:9093", "192.0.2.1:9092 192.0.2.1:9644 192.0.2.1:9093"
	const loopback, joins = "127.0.0.1 127.0.1.1", debian + "karst.join=debian:7946,k2:7946"
	const unreachable = "debian resolves to 127.0.1.1 on this machine"
	const late = debian + "karst.join=late:7946"
	checkAddresses(t, []addressCase{
		{name: "joins", file: joins, binds: route, extra: loopback, advertised: "debian"},
		{name: "restarts", file: joins, data: "own", binds: route, extra: loopback, advertised: "debian"},
		{
			name: "advertises another address", file: joins + " advertised.listeners=PLAINTEXT://198.51.100.1:9092",
			binds: route, extra: loopback + " 198.51.100.1", advertised: "debian",
		},
		{
			name: "only clients authenticate", binds: ":9092 :9644 192.0.2.1:9093", advertised: "debian",
			file: joins + " listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT karst.cluster.tls=off",
		},
		{
			name: "only brokers authenticate", file: joins + " karst.gossip.key.file=/key", covers: "debian",
			binds: "192.0.2.1:9092 192.0.2.1:9644 :9093", extra: loopback, advertised: "debian 192.0.2.1",
		},
		{name: "DNS is late", file: late, addrs: "192.0.2.1 2001:db8::1", binds: route, extra: loopback, advertised: "debian"},
		{
			name: "DNS is late, private network", file: late, addrs: "10.0.0.1 192.0.2.1",
			binds: "10.0.0.1:9092 10.0.0.1:9644 10.0.0.1:9093", extra: loopback, advertised: "debian",
		},
		{name: "DNS is late, public networks", file: late, binds: narrow, advertised: "debian", warned: "no host in --join"},
		{name: "alone", file: debian, binds: narrow, warned: unreachable},
		{name: "founds alone", file: debian + "karst.bootstrap=true", binds: narrow, advertised: "debian", warned: unreachable},
		{
			name: "one machine", file: debian + "karst.join=debian:7946,lo2:7946,gone:7946", binds: narrow,
			advertised: "debian", warned: unreachable,
		},
		{
			name: "clients authenticate on one machine", binds: narrow, warned: "or list another machine in --join",
			file: debian + "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
		},
		{
			name: "a proxy has the port", file: debian + "karst.join=k2:7946", busy: ":9644",
			binds: "192.0.2.1:9092 debian:9644 192.0.2.1:9093", extra: loopback, advertised: "debian",
			warned: "port 9644 is in use",
		},
		{
			name: "validated beside the running broker", file: debian + "karst.join=k2:7946", busy: ":9092",
			validateOnly: true, binds: route, extra: loopback, advertised: "debian",
		},
		{
			name: "two lines in hosts", file: "listeners=both:9092 karst.join=k2:7946",
			binds: "192.0.2.1:9092 127.0.0.1:9644 192.0.2.1:9093", extra: loopback, advertised: "both",
		},
		{
			name: "localhost stays", file: "listeners=localhost:9092 karst.cluster.addr=k1:9093 karst.join=k2:7946",
			binds: "localhost:9092 127.0.0.1:9644 k1:9093", advertised: "k1",
		},
		{
			name: "advertised gossip", advertised: "192.0.2.1 192.0.2.1",
			file: "listeners=:9092 karst.gossip.advertise=debian:7946 karst.join=k2:7946",
		},
	})
}

func TestLoopbackCannotJoinOtherMachines(t *testing.T) {
	for _, c := range []struct {
		addr, join string
		ok         bool
	}{
		{"127.0.0.1:9093", "debian:7946 k2:7946", false},
		{"localhost:9093", "192.0.2.2:7946", false},
		{"localhost:9093", "localhost:7946 k2:7946", true},
		{"localhost:9093", "k1:7946 unknown:7946", true},
		{"k1:9093", "k2:7946", true},
	} {
		if err := testHost().CheckAdvertisedAddr(config.Cluster{Join: strings.Fields(c.join)}, c.addr); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestClusterPortAdvertisesConfiguredHost(t *testing.T) {
	const k1, everywhere = "listeners=k1:9092 karst.join=k2:7946", "listeners=0.0.0.0:9092 karst.join=k2:7946"
	checkAddresses(t, []addressCase{
		{name: "name", file: k1, advertised: "k1"},
		{name: "name with TLS", file: k1, covers: "k1 192.0.2.1", advertised: "k1"},
		{name: "restart", file: k1, data: "own", advertised: "k1"},
		{name: "localhost", file: "listeners=localhost:9092 karst.bootstrap=true", covers: "localhost", advertised: "localhost"},
		{name: "IPv6", file: "listeners=[2001:db8::1]:9092 karst.join=k2:7946", covers: "2001:db8::1", advertised: "2001:db8::1"},
		{name: "IPv6 name", file: "listeners=six:9092 karst.join=k2:7946", covers: "six", advertised: "six"},
		{name: "two addresses", file: "listeners=dual:9092 karst.join=k2:7946", advertised: "dual"},
		{
			name: "a name of all brokers", file: "listeners=all:9092 karst.join=all:7946",
			binds: "192.0.2.1:9092 127.0.0.1:9644 192.0.2.1:9093", advertised: "192.0.2.1",
		},
		{name: "every interface", file: everywhere, advertised: "192.0.2.1 192.0.2.1"},
		{name: "every interface with TLS", file: everywhere, covers: "k2 all k1", advertised: "k1 192.0.2.1"},
		{name: "every interface on Debian", file: everywhere, covers: "localhost debian", advertised: "debian 192.0.2.1"},
		{name: "advertised wildcard", file: k1 + " karst.cluster.advertise=0.0.0.0:9093", advertised: "k1"},
		{name: "proxy", file: k1 + " karst.cluster.advertise=proxy:1", covers: "proxy k1", advertised: "proxy"},
	})
}

func TestUpgradeKeepsWorkingAdvertisedAddress(t *testing.T) {
	const named = "listeners=k1:9092 karst.join=k1:7946,k2:7946"
	const unnamed = "listeners=k1:9092 karst.join=192.0.2.2:7946"
	checkAddresses(t, []addressCase{
		{name: "certificate for the address", file: named, data: "release", covers: "192.0.2.1", advertised: "192.0.2.1"},
		{name: "a script founds with it", file: named, covers: "192.0.2.1", advertised: "192.0.2.1"},
		{name: "the others know the name", file: named, data: "release", advertised: "k1"},
		{name: "the others may not", file: unnamed, data: "release", advertised: "192.0.2.1"},
		{name: "the certificate needs the name", file: unnamed, data: "release", covers: "k1", advertised: "k1"},
		{name: "wildcard", file: "listeners=:9092 karst.join=k2:7946", data: "release", advertised: "198.51.100.1 198.51.100.1"},
	})
}

// A broker that others could not reach or would reject does not form a new cluster.
func TestCertificateMustCoverAdvertisedHost(t *testing.T) {
	const k1, wrong = "listeners=k1:9092 karst.join=k2:7946", "valid for k2, but other brokers connect to this broker as k1"
	checkAddresses(t, []addressCase{
		{name: "founds", file: k1 + " karst.bootstrap.expect=3", covers: "k2", wantErr: wrong},
		{name: "founds alone", file: k1 + " karst.bootstrap=true karst.cluster.tls=allow", covers: "k2", wantErr: wrong},
		{name: "address", file: "listeners=192.0.2.1:9092 karst.bootstrap=true", covers: "k1", wantErr: "as 192.0.2.1"},
		{name: "may join in plain text", file: k1 + " karst.cluster.tls=allow", covers: "k2", advertised: "k1", warned: wrong},
		{name: "member", file: k1, data: "own", covers: "k2", advertised: "k1", warned: wrong},
		{name: "off", file: k1 + " karst.cluster.tls=off", covers: "k2", advertised: "k1"},
		{
			name: "listener", file: "listeners=SSL://:9092 ssl.keystore.type=PEM ssl.keystore.location=" + keyStore(t, "k2"),
			warned: "listener SSL is advertised as k1, but its certificate is valid for k2",
		},
	})
}
