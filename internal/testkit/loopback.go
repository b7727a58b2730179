package testkit

import (
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
)

// Linux answers at all of 127.0.0.0/8, and macOS only at 127.0.0.1.
var hasLoopbackHosts = sync.OnceValue(func() bool {
	l, err := net.Listen("tcp", "127.0.0.2:0")
	return err == nil && l.Close() == nil
})

// NeedsLoopbackHosts is Unable on a machine whose only loopback address is 127.0.0.1.
func NeedsLoopbackHosts(t testing.TB) {
	t.Helper()
	if !hasLoopbackHosts() {
		Unable(t, "this test needs other loopback addresses than 127.0.0.1")
	}
}

// No system chooses these ports for a connection or for port 0.
const firstQuietPort, quietPorts = 10_000, 22_000

var quietPortsTried atomic.Int64

// ListenAlone listens at an address that stays free after Close, so that a server can be started
// there later. For that, host must be a loopback address that only the caller uses. If the machine
// lacks it, the address is a port of 127.0.0.1 that the system gives to nobody by itself.
func ListenAlone(t testing.TB, host string) net.Listener {
	t.Helper()
	if hasLoopbackHosts() {
		l, err := net.Listen("tcp", host+":0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	var err error
	for range 100 {
		// Packages are tested at the same time, by processes with neighbouring ids.
		port := firstQuietPort + (int64(os.Getpid())*1009+quietPortsTried.Add(1))%quietPorts
		var l net.Listener
		if l, err = net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			return l
		}
	}
	t.Fatal(err)
	return nil
}
