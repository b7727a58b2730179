package testcluster

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/test/internal/memnet"
)

const (
	// The in-memory hosts have loopback addresses, so that brokers do not require TLS between each
	// other.
	subnet     = "127.0.255."
	clientHost = subnet + "100"
	// Without latency, a client that retries immediately would keep the virtual clock from
	// advancing.
	latency = 250 * time.Microsecond
)

func hostOf(id int) string { return fmt.Sprint(subnet, id) }

func inMemory(addr string) bool { return strings.HasPrefix(addr, subnet) }

// sockets is the network of a broker. Addresses outside the subnet are real ones.
type sockets struct{ *memnet.Process }

func (s sockets) networkOf(addr string) vnet.Net {
	if inMemory(addr) {
		return s.Process
	}
	return vnet.OrRealNetwork(nil)
}

func (s sockets) Listen(network, addr string) (net.Listener, error) {
	return s.networkOf(addr).Listen(network, addr)
}

func (s sockets) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return s.networkOf(addr).DialContext(ctx, network, addr)
}

// DelayTo adds a delay to everything that the broker sends to the other given brokers.
func (b *Broker) DelayTo(delay time.Duration, brokers ...*Broker) {
	for _, to := range brokers {
		if to != b {
			b.world.net.SetExtraDelay(hostOf(b.ID), hostOf(to.ID), delay)
		}
	}
}

// Isolate cuts the broker off from the other brokers, but not from clients.
func (b *Broker) Isolate() (heal func()) {
	set := func(cut bool) {
		for id := 1; id <= b.world.size; id++ {
			b.world.net.SetLinkDown(hostOf(b.ID), hostOf(id), cut && id != b.ID)
		}
	}
	set(true)
	return func() { set(false) }
}

// BytesSent returns the number of bytes that the broker has sent to the other brokers, in all its runs.
func (b *Broker) BytesSent() (bytes int64) {
	for id := 1; id <= b.world.size; id++ {
		if id != b.ID {
			bytes += b.world.net.BytesSent(hostOf(b.ID), hostOf(id))
		}
	}
	return bytes
}
