// Package deadpeer has the socket options that end a TCP connection within seconds when the machine
// at its other end has vanished. Such a machine closes nothing, so TCP would wait for a quarter of
// an hour. Where a system lacks an option, its default applies.
package deadpeer

import (
	"net"
	"syscall"
	"time"
)

// retransmitSeconds lets TCP retransmit four times, so that a lossy network seldom reaches it.
const retransmitSeconds = 4

// KeepAlive covers the sockets that have nothing to send. After a cut, its next probe also finds
// out that the peer has given the connection up.
var KeepAlive = net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 5}

// LimitRetransmission covers the sockets that wait for an acknowledgement. It also ends a
// connection to a paused peer whose receive window stays full.
func LimitRetransmission(fd uintptr) { _ = limitRetransmission(fd, retransmitSeconds) }

// ConfigureDialer gives both options to the connections of a dialer. It is for clients whose requests are too
// small to fill a window.
func ConfigureDialer(d *net.Dialer) {
	d.KeepAliveConfig = KeepAlive
	d.Control = func(_, _ string, c syscall.RawConn) error { return c.Control(LimitRetransmission) }
}
