package lobby

import (
	"net"
	"sync/atomic"
)

// Conn is a connection whose reads and writes update its Seat: the bytes received, and whether it
// is waiting for its peer.
type Conn struct {
	net.Conn
	Seat *Seat

	handling atomic.Bool // an HTTP handler runs, and a read only watches for the end
}

func (c *Conn) Read(b []byte) (int, error) {
	c.Seat.update(func() { // under the lock, or it could undo a concurrent call of handle
		if !c.handling.Load() {
			c.Seat.markWaitingLocked()
		}
	})
	n, err := c.Conn.Read(b)
	if n == 0 {
		return 0, err
	}
	c.Seat.Work()
	if err := c.Seat.Receive(n); err != nil {
		return 0, err
	}
	return n, err
}

// markHandlerRunning records that a whole HTTP request has arrived and its handler runs.
func (c *Conn) markHandlerRunning() {
	c.handling.Store(true)
	c.Seat.Work()
}

func (c *Conn) Write(b []byte) (int, error) {
	c.Seat.Wait()
	n, err := c.Conn.Write(b)
	c.Seat.Answered()
	if c.handling.Load() {
		c.Seat.Work()
	}
	return n, err
}

// CloseWrite lets an HTTP server deliver a refusal before it closes.
func (c *Conn) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return nil
}

// Close closes the connection and releases its Seat.
func (c *Conn) Close() error {
	c.Seat.Leave()
	return c.Conn.Close()
}
