package testkit

import (
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
)

// Linux treats all of 127.0.0.0/8 as loopback addresses, and macOS only 127.0.0.1.
var hasLoopbackHosts = sync.OnceValue(func() bool {
	l, err := net.Listen("tcp", "127.0.0.2:0")
	return err == nil && l.Close() == nil
})

// NeedsLoopbackHosts calls SkipOrFail on a machine whose only loopback address is 127.0.0.1.
func NeedsLoopbackHosts(t testing.TB) {
	t.Helper()
	if !hasLoopbackHosts() {
		SkipOrFail(t, "this test needs other loopback addresses than 127.0.0.1")
	}
}

// Reserved ports lie below the ephemeral range. Within that range, any listener on 0.0.0.0:0 may be
// given the port of a server that is restarting, even if that server has a loopback host of its own.
const firstPort, portCount = 11_000, 4_000

var portsTried atomic.Int64

// ReserveAddr returns a free address at which a server can be started and restarted until the test
// ends. Meanwhile no other test of any process gets that port, on any host. If the machine does not
// have the loopback address host, the address is on 127.0.0.1.
func ReserveAddr(t testing.TB, host string) string {
	t.Helper()
	l := ListenReserved(t, host)
	defer l.Close()
	return l.Addr().String()
}

// ListenReserved is like ReserveAddr, but returns a listener at the address.
func ListenReserved(t testing.TB, host string) net.Listener {
	t.Helper()
	if !hasLoopbackHosts() {
		host = "127.0.0.1"
	}
	var err error
	for range portCount {
		// Packages are tested at the same time, by processes with neighbouring ids.
		port := firstPort + (int64(os.Getpid())*1009+portsTried.Add(1))%portCount
		// Each port has a UDP port as its lock, which the system releases even if the process is killed.
		var lock net.PacketConn
		if lock, err = net.ListenPacket("udp", fmt.Sprint("127.0.0.1:", port+portCount)); err != nil {
			continue
		}
		var l net.Listener
		if l, err = net.Listen("tcp", fmt.Sprint(host, ":", port)); err == nil {
			t.Cleanup(func() { _ = lock.Close() })
			return l
		}
		_ = lock.Close()
	}
	t.Fatalf("no port is free on %s: %v", host, err)
	return nil
}
