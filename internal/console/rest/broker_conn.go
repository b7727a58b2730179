package rest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/rawconn"
)

const (
	retryBackoff = 50 * time.Millisecond
	// brokerTimeout is how long a broker may take to respond, in addition to the wait that the
	// request itself allows.
	brokerTimeout = 5 * time.Second
)

type brokerConnKey struct {
	principal string
	host      netip.Addr
	broker    metadata.BrokerID
	groups    string // a user's next token may have other groups
}

// brokerConn is one user's connection to a broker. It has at most one request in flight. Versions
// are not negotiated: each request has one that this release and the previous one support.
type brokerConn struct {
	conn         rawconn.Conn
	key          brokerConnKey
	stopWatching func() bool // stops the request's context from closing the connection
	size         int         // the size of the response, set by awaitResponseSize
}

func (l *brokerConn) drop() { _ = l.conn.Close() } // nothing waits to be written

// callBroker sends a request to which the broker responds immediately, and reads the response.
func callBroker[R kmsg.Response](c *call, broker metadata.BrokerID, req kmsg.Request) (resp R, err error) {
	l, err := c.request(c.ctx, broker, req, 0)
	if err == nil {
		err = c.awaitResponseSize(l)
	}
	if err != nil {
		return resp, err
	}
	resp = req.ResponseKind().(R)
	return resp, c.receive(l, resp, nil)
}

// request sends a request over an idle or a new connection of the user. The broker may hold the
// request for the duration wait. After an error, the broker has not received the whole request.
func (c *call) request(ctx context.Context, to metadata.BrokerID, req kmsg.Request, wait time.Duration,
) (*brokerConn, error) {
	frame := (&rawconn.Conn{ClientID: clientID}).AppendRequest(frameFor(req), req)
	if frame == nil {
		return nil, invalid("%v", protocol.ErrFieldTooLong)
	}
	key := brokerConnKey{c.user.Principal, c.user.Host, to, strings.Join(c.user.Groups, "\x00")}
	l, ok := c.s.conns.take(key)
	if !ok {
		dialing, cancel := context.WithTimeout(ctx, brokerTimeout)
		defer cancel()
		who := protocol.Identity{Principal: key.principal, Groups: c.user.Groups, Host: key.host}
		conn, err := c.s.o.Dial(dialing, who, to)
		if err != nil {
			return nil, unreachable{fmt.Errorf("broker %d cannot be reached: %w", to, err)}
		}
		l = &brokerConn{conn: rawconn.Conn{Conn: conn}, key: key}
	}
	if err := cmp.Or(ctx.Err(), c.checkRevoked()); err != nil { // must follow Dial; see package userconn
		l.drop()
		return nil, unreachable{fmt.Errorf("the request was not sent to broker %d: %w", to, err)}
	}
	l.stopWatching = context.AfterFunc(ctx, l.drop)
	_ = l.conn.SetDeadline(time.Now().Add(wait + brokerTimeout)) // the write reports a closed connection
	_, err := l.conn.Write(frame)
	return l, c.closeOnError(l, err)
}

func (c *call) checkRevoked() error {
	if c.user.Revoked == nil {
		return nil
	}
	return c.user.Revoked()
}

// frameFor returns a buffer that is large enough to encode a request with all its record batches.
func frameFor(req kmsg.Request) []byte {
	const headerBytes, partitionBytes = 128, 16
	size := headerBytes
	if produce, ok := req.(*kmsg.ProduceRequest); ok {
		for _, p := range produce.Topics[0].Partitions {
			size += partitionBytes + len(p.Records)
		}
	}
	return make([]byte, 0, size)
}

// awaitResponseSize reads only the length of the response, so that the caller can reserve memory
// for the rest.
func (c *call) awaitResponseSize(l *brokerConn) (err error) {
	l.size, err = l.conn.ReadSize()
	return c.closeOnError(l, err)
}

// receive reads the response, and keeps the connection for the next request. The response may
// point into buffer.
func (c *call) receive(l *brokerConn, resp kmsg.Response, buffer []byte) error {
	_ = l.conn.SetDeadline(time.Now().Add(brokerTimeout)) // the read reports a closed connection
	if err := l.conn.ReadBody(resp, slices.Grow(buffer[:0], l.size)[:l.size]); err != nil {
		return c.closeOnError(l, err)
	}
	ms, _ := resp.(kmsg.ThrottleResponse).Throttle()
	switch open := l.stopWatching(); {
	case ms > 0: // the broker does not read this connection meanwhile
		c.s.throttle(l.key.principal, kmsg.Key(resp.Key()), time.Duration(ms)*time.Millisecond)
		l.drop()
	case open:
		c.s.conns.put(l.key, l)
	}
	return nil
}

// closeOnError closes a broker connection after an error, and returns nil if there is no error. If
// the broker has closed the connection, the idle connections to that broker are dead too, and are
// closed as well.
func (c *call) closeOnError(l *brokerConn, err error) error {
	if err == nil {
		return nil
	}
	l.drop()
	if l.stopWatching() && !errors.Is(err, net.ErrClosed) {
		c.s.conns.remove(func(e idleEntry[brokerConnKey, *brokerConn]) bool { return e.key.broker == l.key.broker })
	}
	return unreachable{fmt.Errorf("broker %d did not respond: %w", l.key.broker, err)}
}
