package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// maxWaiting is how many calls on one connection may wait for a response.
	maxWaiting = 4096
	// writeTimeout bounds a write to a peer that does not read.
	writeTimeout = 5 * time.Second
	// Queued frames are batched into writes of about writeBytes.
	writeBytes = 64 << 10
	// The bounds of the backoff before a connection that KeepConnected maintains is redialled.
	minRedial = 20 * time.Millisecond
	maxRedial = time.Second
)

// Call sends a request over the shared control connection to a broker, dialling it if necessary,
// and waits for the response. Calls are pipelined. After *ConnRefusedError, *UnreachableError,
// *IdentityError or *BusyError, nothing was sent. After *ConnLostError or the error of ctx, the
// request may have been received.
func (l *Transport) Call(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	return l.controlConnTo(to).call(ctx, req)
}

// CallUrgent is Call over a second connection, for requests that get an immediate response. A peer
// serves the calls of one connection in order, so a slow call delays all that follow it.
func (l *Transport) CallUrgent(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	return l.controlConnFor(controlKey{to: to, urgent: true}).call(ctx, req)
}

func (c *controlConn) call(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	c.transport.metrics.calls.Inc()
	p, err := c.ensureConnected(ctx)
	if err != nil {
		return nil, err
	}
	body, err := p.call(ctx, req)
	if err != nil {
		return nil, err
	}
	return decodeResponse(body, req)
}

// IsNotSent reports whether an error of Call means that nothing was sent.
func IsNotSent(err error) bool {
	return errors.As(err, new(*ConnRefusedError)) || errors.As(err, new(*UnreachableError)) ||
		errors.As(err, new(*IdentityError)) || errors.As(err, new(*BusyError))
}

// controlConn manages the control connection to one broker.
type controlConn struct {
	transport *Transport
	to        metadata.BrokerID
	mu        struct {
		sync.Mutex
		pipe    *pipelinedConn
		dialing chan struct{} // closed when a dial that is in progress ends
		err     error         // the error of the last dial
	}
}

// controlKey identifies one of the control connections to a broker: the normal one, the urgent one,
// or that of the probes.
type controlKey struct {
	to             metadata.BrokerID
	urgent, probes bool
}

func (l *Transport) controlConnTo(to metadata.BrokerID) *controlConn {
	return l.controlConnFor(controlKey{to: to})
}

func (l *Transport) controlConnFor(key controlKey) *controlConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.mu.controls[key]
	if c == nil {
		c = &controlConn{transport: l, to: key.to}
		l.mu.controls[key] = c
	}
	return c
}

// ensureConnected returns an open connection, and dials if there is none.
func (c *controlConn) ensureConnected(ctx context.Context) (*pipelinedConn, error) {
	for {
		p, dialing := c.connOrStartDial()
		if p != nil {
			return p, nil
		}
		select {
		case <-dialing:
		case <-ctx.Done():
			return nil, &UnreachableError{Broker: c.to, Addr: "its port", Err: ctx.Err()}
		}
		// If there is neither a connection nor an error, the new connection has already broken and is
		// being redialled.
		if p, err := c.currentConn(); p != nil || err != nil {
			return p, err
		}
	}
}

// connOrStartDial returns the open connection. If there is none, it starts a dial unless one is
// running, and returns a channel that is closed when the dial ends.
func (c *controlConn) connOrStartDial() (*pipelinedConn, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.mu.pipe; p != nil {
		select {
		case <-p.done:
			c.mu.pipe = nil
		default:
			return p, nil
		}
	}
	if c.mu.dialing != nil {
		return nil, c.mu.dialing
	}
	done := make(chan struct{})
	c.mu.dialing = done
	if !c.transport.spawn(c.dial) {
		c.mu.dialing = nil
		c.mu.err = &UnreachableError{Broker: c.to, Addr: "its port", Err: net.ErrClosed}
		close(done)
	}
	return nil, done
}

func (c *controlConn) dial() {
	ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
	defer cancel()
	conn, err := c.transport.Dial(ctx, c.to, KafkaStream)
	var p *pipelinedConn
	if err == nil {
		p, err = c.transport.newPipelinedConn(conn, c.to)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.pipe, c.mu.err = p, err
	close(c.mu.dialing)
	c.mu.dialing = nil
}

// KeepConnected replaces the set of brokers to which a control connection stays open, so that the
// exit of their processes is detected immediately.
func (l *Transport) KeepConnected(ids []metadata.BrokerID) {
	l.mu.Lock()
	want := map[metadata.BrokerID]bool{}
	var begin []metadata.BrokerID
	for _, id := range ids {
		want[id] = true
		if l.mu.kept[id] == nil {
			l.mu.kept[id] = make(chan struct{})
			begin = append(begin, id)
		}
	}
	for id, dropped := range l.mu.kept {
		if !want[id] {
			close(dropped)
			delete(l.mu.kept, id)
		}
	}
	dropped := make([]chan struct{}, len(begin))
	for i, id := range begin {
		dropped[i] = l.mu.kept[id]
	}
	l.mu.Unlock()
	for i, id := range begin {
		l.spawn(func() { l.maintainConn(l.controlConnTo(id), dropped[i]) })
	}
}

// maintainConn redials a control connection whenever it breaks, until dropped is closed.
func (l *Transport) maintainConn(c *controlConn, dropped <-chan struct{}) {
	backoff, failures := timeutil.Backoff{First: minRedial, Max: maxRedial}, 0
	for {
		p, dialing := c.connOrStartDial()
		if p != nil {
			failures = 0
			select {
			case <-p.done:
			case <-dropped:
				return
			}
			if !timeutil.SleepOrWake(l.stop, dropped, minRedial) {
				return
			}
			continue
		}
		select {
		case <-dialing:
		case <-dropped:
			return
		}
		if p, _ := c.currentConn(); p == nil {
			if !timeutil.SleepOrWake(l.stop, dropped, backoff.Delay(failures)) {
				return
			}
			failures++
		}
	}
}

func (c *controlConn) currentConn() (*pipelinedConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.pipe, c.mu.err
}

// pipelinedConn is an open control connection. It accepts responses in any order, although brokers
// send them in request order.
type pipelinedConn struct {
	conn net.Conn
	to   metadata.BrokerID
	out  chan []byte
	done chan struct{} // closed when the connection has broken

	mu struct {
		sync.Mutex
		next    int32
		waiting map[int32]*pendingCall
		err     error // why the connection broke
	}
}

// pendingCall is a call that waits for a response. The channel has capacity 1.
type pendingCall struct {
	req       kmsg.Request
	responses chan []byte // receives the response body
}

func (l *Transport) newPipelinedConn(conn net.Conn, to metadata.BrokerID) (*pipelinedConn, error) {
	p := &pipelinedConn{conn: conn, to: to, out: make(chan []byte, 64), done: make(chan struct{})}
	p.mu.waiting = map[int32]*pendingCall{}
	ok := l.registerConn(conn)
	ok = ok && l.spawn(func() {
		p.closeWithError(p.readResponses())
		l.unregisterConn(conn)
	})
	ok = ok && l.spawn(func() { p.closeWithError(p.writeRequests()) })
	if !ok {
		p.closeWithError(net.ErrClosed)
		l.unregisterConn(conn)
		return nil, &UnreachableError{Broker: to, Addr: "its port", Err: net.ErrClosed}
	}
	l.metrics.connected.Inc()
	return p, nil
}

// closeWithError closes the connection and fails its calls with err. Only the first error is kept.
func (p *pipelinedConn) closeWithError(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.err == nil {
		p.mu.err = err
		close(p.done)
		_ = p.conn.Close() // the connection is being discarded
	}
}

func (p *pipelinedConn) closeReason() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return &ConnLostError{Broker: p.to, Err: p.mu.err}
}

// call sends a request and returns the body of its response.
func (p *pipelinedConn) call(ctx context.Context, req kmsg.Request) ([]byte, error) {
	w := &pendingCall{req: req, responses: make(chan []byte, 1)}
	correlation, err := p.addPendingCall(w)
	if err != nil {
		return nil, err
	}
	defer p.dropPendingCall(correlation)
	select {
	case p.out <- appendRequest(nil, req, correlation):
	case <-p.done:
		return nil, p.closeReason()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case body := <-w.responses:
		return body, nil
	case <-p.done:
		return nil, p.closeReason()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *pipelinedConn) addPendingCall(w *pendingCall) (int32, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.waiting) >= maxWaiting {
		return 0, &BusyError{Broker: p.to, Waiting: len(p.mu.waiting)}
	}
	p.mu.next++
	p.mu.waiting[p.mu.next] = w
	return p.mu.next, nil
}

func (p *pipelinedConn) dropPendingCall(correlation int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.waiting, correlation)
}

// readResponses dispatches responses until the connection ends. It drops the responses to cancelled
// calls.
func (p *pipelinedConn) readResponses() error {
	r := bufio.NewReader(p.conn)
	for {
		frame, err := readFrame(r, nil, maxControlBytes)
		if err != nil {
			return err
		}
		p.mu.Lock()
		w := p.mu.waiting[int32(binary.BigEndian.Uint32(frame))]
		p.mu.Unlock()
		if w == nil {
			continue
		}
		_, body, err := splitResponse(frame, w.req)
		if err != nil {
			return err
		}
		select {
		case w.responses <- body:
		default:
			return errFrame // the peer has responded twice to one request
		}
	}
}

// writeRequests sends queued requests in batches.
func (p *pipelinedConn) writeRequests() error {
	for {
		var b []byte
		select {
		case b = <-p.out:
		case <-p.done:
			return nil
		}
		for more := true; more && len(b) < writeBytes; {
			select {
			case next := <-p.out:
				b = append(b, next...)
			default:
				more = false
			}
		}
		if err := p.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
			return err
		}
		if _, err := p.conn.Write(b); err != nil {
			return err
		}
	}
}

// Probe is Call over a connection that carries nothing else, one call at a time. resent reports
// that TCP retransmitted a packet during the call, on systems that expose this. After an error the
// next probe dials a new connection, so that it does not queue behind a packet that cannot be
// delivered.
func (l *Transport) Probe(ctx context.Context, to metadata.BrokerID, req kmsg.Request,
) (_ kmsg.Response, resent bool, _ error) {
	p, err := l.controlConnFor(controlKey{to: to, probes: true}).ensureConnected(ctx)
	if err != nil {
		return nil, false, err
	}
	conn := p.conn.(*monitoredConn)
	before, _ := conn.socket.state() // on a closed socket the call fails
	body, err := p.call(ctx, req)
	if err != nil {
		p.closeWithError(err)
		return nil, false, err
	}
	after, _ := conn.socket.state()
	resp, err := decodeResponse(body, req)
	return resp, after.resent > before.resent, err
}

// redialProbes closes the probes' connection after another dial has failed. A firewall that lets
// established connections pass would otherwise hide a closed port.
func (l *Transport) redialProbes(to metadata.BrokerID, cause error) {
	if p, _ := l.controlConnFor(controlKey{to: to, probes: true}).currentConn(); p != nil {
		l.reset(p.conn.(*monitoredConn).socket, cause)
	}
}
