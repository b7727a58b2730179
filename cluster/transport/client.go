package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	clientReadBytes = 64 << 10
	// A client's buffer above this size is released once responses are small again.
	maxIdleBufferBytes = 8 << 20
)

// Client is a dedicated connection, for requests that must not delay others. It sends one request at a time. Only Close may be
// called concurrently.
type Client struct {
	transport *Transport
	to        metadata.BrokerID
	next      int32
	r         *bufio.Reader
	in        []byte
	out       []byte

	mu struct {
		sync.Mutex
		conn   net.Conn // nil while there is no connection
		closed bool
	}
}

// Client returns a Client for a broker. It connects at its first use, and again after an error.
func (l *Transport) Client(to metadata.BrokerID) *Client { return &Client{transport: l, to: to} }

// Call sends a request and waits for the response. It returns the same errors as Transport.Call.
func (c *Client) Call(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	body, _, err := c.Do(ctx, req)
	if err != nil {
		return nil, err
	}
	if cap(c.in) > clientReadBytes { // the client may now stay idle in a pool
		c.in = nil
	}
	return decodeResponse(body, req)
}

// Do is Call without decoding. It returns the response body, valid until the next call, and its version.
func (c *Client) Do(ctx context.Context, req kmsg.Request) (body []byte, version int16, err error) {
	conn, err := c.ensureConnected(ctx)
	if err != nil {
		return nil, 0, err
	}
	body, err = c.roundTrip(ctx, conn, req)
	if err != nil {
		c.closeConn(conn)
		return nil, 0, err
	}
	return body, req.GetVersion(), nil
}

// ensureConnected returns the connection, and dials first if there is none.
func (c *Client) ensureConnected(ctx context.Context) (net.Conn, error) {
	c.mu.Lock()
	conn, closed := c.mu.conn, c.mu.closed
	c.mu.Unlock()
	if closed {
		return nil, &UnreachableError{Broker: c.to, Addr: "its port", Err: net.ErrClosed}
	}
	if conn != nil {
		if conn.(*monitoredConn).socket.isOpen() {
			return conn, nil
		}
		c.closeConn(conn) // it was closed while idle, which need not fail this call
	}
	conn, err := c.transport.Dial(ctx, c.to, KafkaStream)
	if err != nil {
		return nil, err
	}
	c.r = bufio.NewReaderSize(conn, clientReadBytes)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed || !c.transport.registerConn(conn) {
		return nil, errors.Join(&UnreachableError{Broker: c.to, Addr: "its port", Err: net.ErrClosed}, conn.Close())
	}
	c.mu.conn = conn
	return conn, nil
}

// closeConn closes a connection whose state is unknown.
func (c *Client) closeConn(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.transport.unregisterConn(conn)
	_ = conn.Close() // the connection is being discarded
	if c.mu.conn == conn {
		c.mu.conn = nil
	}
}

func (c *Client) roundTrip(ctx context.Context, conn net.Conn, req kmsg.Request) ([]byte, error) {
	c.next++
	c.out = appendRequest(c.out[:0], req, c.next)
	if cap(c.in) > maxIdleBufferBytes && len(c.in) < maxIdleBufferBytes/4 {
		c.in = nil
	}
	body, in, err := roundTrip(ctx, conn, roundTripArgs{req: req, correlation: c.next, r: c.r, out: c.out, in: c.in})
	c.in = in
	if err != nil && ctx.Err() == nil {
		err = &ConnLostError{Broker: c.to, Err: err}
	}
	return body, err
}

// roundTripArgs holds one request, and the buffers for it and its response.
type roundTripArgs struct {
	req         kmsg.Request
	correlation int32
	r           *bufio.Reader
	out, in     []byte
}

// roundTrip writes a request and reads the response. After an error the connection must be closed.
// The second result is the read buffer, for reuse in the next call.
func roundTrip(ctx context.Context, conn net.Conn, x roundTripArgs) (body, in []byte, err error) {
	cut := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) }) // ends reads and writes
	defer func() {
		if !cut() {
			err = ctx.Err() // even after a response, because the deadline has made the connection unusable
		}
	}()
	if err := conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return nil, x.in, err
	}
	if _, err := conn.Write(x.out); err != nil {
		return nil, x.in, err
	}
	if in, err = readFrame(x.r, x.in, maxClientBytes); err != nil {
		return nil, in, err
	}
	correlation, body, err := splitResponse(in, x.req)
	if err == nil && correlation != x.correlation {
		err = fmt.Errorf("%w: expected correlation id %d, got %d", errFrame, x.correlation, correlation)
	}
	return body, in, err
}

// Close closes the connection and fails a call in progress.
func (c *Client) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.closed = true
	if c.mu.conn == nil {
		return nil
	}
	c.transport.unregisterConn(c.mu.conn)
	return c.mu.conn.Close()
}

// CallAddr is Call to the process at addr, on a new JoinStream connection.
func (l *Transport) CallAddr(ctx context.Context, addr string, req kmsg.Request) (kmsg.Response, error) {
	conn, _, err := l.DialAddr(ctx, addr, JoinStream)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if !l.registerConn(conn) {
		return nil, &UnreachableError{Broker: metadata.NoBroker, Addr: addr, Err: net.ErrClosed}
	}
	defer l.unregisterConn(conn)
	body, _, err := roundTrip(ctx, conn, roundTripArgs{
		req: req, correlation: 1, r: bufio.NewReader(conn), out: appendRequest(nil, req, 1),
	})
	if err != nil {
		return nil, &ConnLostError{Broker: metadata.NoBroker, Err: err}
	}
	return decodeResponse(body, req)
}
