package gossip

import (
	"context"
	"net"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// A headless service has the address of every broker, and this broker's may come first.
func TestJoinDialsEveryAddressOfAName(t *testing.T) {
	testkit.NeedsLoopbackHosts(t)
	other := start(t, Options{BindAddr: "127.0.0.2:0", Meta: MemberMeta{Broker: 2}})
	_, port, _ := net.SplitHostPort(other.Addr())
	g := startWith(t, Options{BindAddr: "127.0.0.3:" + port, Meta: MemberMeta{Broker: 1}}, func(g *Gossip) {
		g.lookup = func(context.Context, string, string) ([]net.IP, error) {
			return []net.IP{net.IPv4(127, 0, 0, 3), net.IPv4(127, 0, 0, 2)}, nil
		}
	})
	if n, err := g.Join(t.Context(), []string{"karst:" + port}); n != 1 || err != nil {
		t.Fatalf("%d answered: %v", n, err)
	}
	if members := g.Members(); len(members) != 1 || members[0].Broker != 2 {
		t.Errorf("members %+v", members)
	}
}
