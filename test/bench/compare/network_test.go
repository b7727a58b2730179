//go:build compare && linux

package compare

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

// lan is the network namespaces of brokers and their clients. All use TCP Reno, the only congestion
// control that every kernel allows in a namespace. It is also what an earlier Karst chooses for
// peers on its own machine.
type lan struct {
	clients string // their namespace
	// host returns a namespace and a new address for the broker with an index in its cluster.
	host func(t *testing.T, index int) proc.Options
}

// newPair returns two namespaces joined by a veth pair: one for all brokers, and one for clients.
func newPair(t *testing.T) *lan {
	name := fmt.Sprint("karst-compare-", os.Getpid())
	brokers, clients, hosts := name+"-brokers", name+"-clients", 0
	for _, space := range []string{brokers, clients} {
		ip(t, "netns add %s", space)
		t.Cleanup(func() { ip(t, "netns delete %s", space) })
		ip(t, "-n %s link set lo up", space)
		useReno(t, space)
	}
	ip(t, "-n %s link add eth0 up type veth peer name eth0 netns %s", brokers, clients)
	ip(t, "-n %s link set eth0 up", clients)
	ip(t, "-n %s addr add 10.77.0.254/24 dev eth0", clients)
	return &lan{clients, func(t *testing.T, _ int) proc.Options {
		hosts++
		host := fmt.Sprint("10.77.0.", hosts)
		ip(t, "-n %s addr add %s/24 dev eth0", brokers, host)
		return proc.Options{Namespace: brokers, Host: host}
	}}
}

// zones gives each broker a namespace of its own, and has a broker of each cluster in each zone.
// The clients are near all of them.
type zones struct {
	lan
	hosts [3][]int
}

func newZones(t *testing.T) *zones {
	network.CreateHubNamespace(t)
	z := &zones{clients: network.BrokerOptionsForHost(0).Namespace}
	useReno(t, z.clients)
	z.host = func(t *testing.T, index int) proc.Options {
		host := network.AddHost(t)
		z.hosts[index] = append(z.hosts[index], host)
		network.EnableJumboFrames(t, host)
		useReno(t, network.BrokerOptionsForHost(host).Namespace)
		return network.BrokerOptionsForHost(host)
	}
	return z
}

// separate puts a round trip between any two zones, until the test ends.
func (z *zones) separate(t *testing.T, roundTrip time.Duration) {
	for i := range z.hosts {
		network.Delay(t, z.hosts[i], z.hosts[(i+1)%len(z.hosts)], roundTrip)
	}
}

// take returns the network locations of a cluster's brokers.
func (n *lan) take(t *testing.T, brokers int) (hosts []proc.Options) {
	for i := range brokers {
		hosts = append(hosts, n.host(t, i))
	}
	return hosts
}

// dialer lets a client in this process connect from the clients' namespace.
func (n *lan) dialer(secure bool) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := network.Dial(ctx, n.clients, addr)
		if err != nil || !secure {
			return conn, err
		}
		host, _, _ := strings.Cut(addr, ":")
		return tls.Client(conn, &tls.Config{RootCAs: testCA.Pool(), ServerName: host}), nil
	})
}

func useReno(t *testing.T, space string) {
	output(t, inside(space, exec.Command("sh", "-c", "echo reno >/proc/sys/net/ipv4/tcp_congestion_control")))
}

// inside returns the command in a namespace. It keeps the process id that it is started with.
func inside(space string, cmd *exec.Cmd) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", space}, cmd.Args...)...)
}

func ip(t *testing.T, format string, args ...any) {
	t.Helper()
	output(t, exec.Command("ip", strings.Fields(fmt.Sprintf(format, args...))...))
}
