package testkit

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"
)

func portOf(addr string) int { return int(netip.MustParseAddrPort(addr).Port()) }

func TestReservedPortIsNotEphemeral(t *testing.T) {
	low, high := 49152, 65535 // macOS
	if text, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range"); err == nil {
		if _, err := fmt.Sscan(string(text), &low, &high); err != nil {
			t.Fatal(err)
		}
	}
	if low < firstPort+portCount {
		SkipOrFail(t, "this machine's ephemeral ports begin at %d", low)
	}
	addr := ReserveAddr(t, "127.0.0.2")
	if port := portOf(addr); low <= port && port <= high {
		t.Errorf("%s is among the ports %d to %d, which the system hands out", addr, low, high)
	}
}

func TestPortIsReservedOnlyOnce(t *testing.T) {
	first := ReserveAddr(t, "127.0.0.2")
	portsTried.Add(-1) // like another process whose search arrives at the same port
	if second := ReserveAddr(t, "127.0.0.3"); portOf(first) == portOf(second) {
		t.Errorf("%s and %s have the same port", first, second)
	}
}

func TestReserveAddrSkipsPortInUse(t *testing.T) {
	var other net.Listener
	if !t.Run("a listener outlives its reservation", func(t *testing.T) { other = ListenReserved(t, "127.0.0.1") }) {
		return
	}
	defer other.Close()
	portsTried.Add(-1)
	if addr := ReserveAddr(t, "127.0.0.1"); addr == other.Addr().String() {
		t.Errorf("%s is in use", addr)
	}
}
