//go:build compare && linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"
)

// network is two namespaces joined by a veth pair: one for all brokers, and one for their clients.
// Both use TCP Reno, the only congestion control that every kernel allows in a namespace. It is
// also what an earlier Karst chooses for peers on its own machine.
type network struct {
	brokers, clients string
	hosts            int
}

func newNetwork(t *testing.T) *network {
	name := fmt.Sprint("karst-compare-", os.Getpid())
	n := &network{brokers: name + "-brokers", clients: name + "-clients"}
	for _, space := range []string{n.brokers, n.clients} {
		ip(t, "netns add %s", space)
		t.Cleanup(func() { ip(t, "netns delete %s", space) })
		ip(t, "-n %s link set lo up", space)
		output(t, inside(space, exec.Command("sh", "-c", "echo reno >/proc/sys/net/ipv4/tcp_congestion_control")))
	}
	ip(t, "-n %s link add eth0 up type veth peer name eth0 netns %s", n.brokers, n.clients)
	ip(t, "-n %s link set eth0 up", n.clients)
	ip(t, "-n %s addr add 10.77.0.254/24 dev eth0", n.clients)
	return n
}

// host returns a new address for a broker, on which all ports are free.
func (n *network) host(t *testing.T) string {
	n.hosts++
	host := fmt.Sprint("10.77.0.", n.hosts)
	ip(t, "-n %s addr add %s/24 dev eth0", n.brokers, host)
	return host
}

// dialer lets a client in this process connect from the clients' namespace. The thread returns to
// its own afterwards: its end would kill the programs that launch has started on it.
func (n *network) dialer() kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, kind, addr string) (net.Conn, error) {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		own, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			return nil, err
		}
		defer own.Close()
		clients, err := os.Open("/run/netns/" + n.clients)
		if err != nil {
			return nil, err
		}
		defer clients.Close()
		if err := unix.Setns(int(clients.Fd()), unix.CLONE_NEWNET); err != nil {
			return nil, err
		}
		conn, err := new(net.Dialer).DialContext(ctx, kind, addr)
		return conn, errors.Join(err, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
	})
}

// inside returns the command in a namespace. It keeps the process id that it is started with.
func inside(space string, cmd *exec.Cmd) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", space}, cmd.Args...)...)
}

func ip(t *testing.T, format string, args ...any) {
	t.Helper()
	output(t, exec.Command("ip", strings.Fields(fmt.Sprintf(format, args...))...))
}
