package preauth

import (
	"net"
	"sync/atomic"
)

// Conn is a connection whose reads and writes update its Slot: the bytes received, and whether the
// connection is waiting for its peer.
type Conn struct {
	net.Conn
	Slot *Slot

	handling atomic.Bool // an HTTP handler is running, so a read only detects a close
}

func (c *Conn) Read(b []byte) (int, error) {
	c.Slot.update(func() { // under the lock, or it could undo a concurrent markHandlerRunning
		if !c.handling.Load() {
			c.Slot.markWaitingLocked()
		}
	})
	n, err := c.Conn.Read(b)
	if n == 0 {
		return 0, err
	}
	c.Slot.MarkProcessing()
	if err := c.Slot.ChargeReceived(n); err != nil {
		return 0, err
	}
	return n, err
}

// markHandlerRunning records that a whole HTTP request has arrived and its handler runs.
func (c *Conn) markHandlerRunning() {
	c.handling.Store(true)
	c.Slot.MarkProcessing()
}

func (c *Conn) Write(b []byte) (int, error) {
	c.Slot.MarkWaitingForPeer()
	n, err := c.Conn.Write(b)
	c.Slot.MarkResponded()
	if c.handling.Load() {
		c.Slot.MarkProcessing()
	}
	return n, err
}

// CloseWrite lets an HTTP server deliver an error response before it closes the connection.
func (c *Conn) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return nil
}

// Close closes the connection and releases its Slot.
func (c *Conn) Close() error {
	c.Slot.Release()
	return c.Conn.Close()
}
