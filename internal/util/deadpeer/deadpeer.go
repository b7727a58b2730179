// Package deadpeer provides the socket options that close a TCP connection within seconds when the
// machine at the other end has died or become unreachable. Such a machine does not close its
// connections, so TCP would wait for about 15 minutes. If an operating system does not support an
// option, its default behaviour applies.
package deadpeer

import (
	"net"
	"syscall"
	"time"
)

// retransmitSeconds lets TCP retransmit four times, so that a lossy network seldom reaches the
// timeout.
const retransmitSeconds = 4

// KeepAlive detects a dead peer on a socket that has nothing to send. After a network partition,
// its next probe also detects that the peer has abandoned the connection.
var KeepAlive = net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 5}

// LimitRetransmission detects a dead peer on a socket that is waiting for an acknowledgement. It
// also closes a connection to a paused peer whose receive window stays full.
func LimitRetransmission(fd uintptr) { _ = limitRetransmission(fd, retransmitSeconds) }

// ConfigureDialer applies KeepAlive and LimitRetransmission to the connections of a dialer. It is
// for clients whose requests are too small to fill a receive window.
func ConfigureDialer(d *net.Dialer) {
	d.KeepAliveConfig = KeepAlive
	d.Control = func(_, _ string, c syscall.RawConn) error { return c.Control(LimitRetransmission) }
}
