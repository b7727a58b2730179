package link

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
	"github.com/karstlog/karst/internal/tick"
)

const (
	// maxWaiting is how many calls on one connection may wait for a response.
	maxWaiting = 4096
	// writeTimeout bounds a write to a peer that does not read.
	writeTimeout = 5 * time.Second
	// Queued frames are batched into writes of about writeBytes.
	writeBytes = 64 << 10
	// The bounds of the backoff before a connection that Keep maintains is dialled again.
	minRedial = 20 * time.Millisecond
	maxRedial = time.Second
)

// Call sends a request over the shared control connection to a broker, dialling it if necessary, and waits for the response. Calls
// are pipelined. After *RefusedError, *UnreachableError, *IdentityError or *BusyError nothing was sent. After *BrokenError or ctx's
// error the request may have been received.
func (l *Link) Call(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	return l.controlConnTo(to).call(ctx, req)
}

// CallUrgent is Call over a second connection, for requests that are answered at once. A peer serves
// the calls of one connection in order, so a slow one holds up all that follow it.
func (l *Link) CallUrgent(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	return l.controlConnFor(controlKey{to: to, urgent: true}).call(ctx, req)
}

func (c *controlConn) call(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	c.link.metrics.calls.Inc()
	p, err := c.ensureConnected(ctx)
	if err != nil {
		return nil, err
	}
	body, err := p.call(ctx, req)
	if err != nil {
		return nil, err
	}
	return decodeAnswer(body, req)
}

// NotSent reports whether an error of Call means that nothing was sent.
func NotSent(err error) bool {
	return errors.As(err, new(*RefusedError)) || errors.As(err, new(*UnreachableError)) ||
		errors.As(err, new(*IdentityError)) || errors.As(err, new(*BusyError))
}

// controlConn manages the control connection to one broker.
type controlConn struct {
	link *Link
	to   metadata.BrokerID
	mu   struct {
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

func (l *Link) controlConnTo(to metadata.BrokerID) *controlConn {
	return l.controlConnFor(controlKey{to: to})
}

func (l *Link) controlConnFor(key controlKey) *controlConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.mu.controls[key]
	if c == nil {
		c = &controlConn{link: l, to: key.to}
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
	if !c.link.spawn(c.dial) {
		c.mu.dialing = nil
		c.mu.err = &UnreachableError{Broker: c.to, Addr: "its port", Err: net.ErrClosed}
		close(done)
	}
	return nil, done
}

func (c *controlConn) dial() {
	ctx, cancel := context.WithTimeout(context.Background(), helloTimeout)
	defer cancel()
	conn, err := c.link.Dial(ctx, c.to, Kafka)
	var p *pipelinedConn
	if err == nil {
		p, err = c.link.newPipelinedConn(conn, c.to)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.pipe, c.mu.err = p, err
	close(c.mu.dialing)
	c.mu.dialing = nil
}

// Keep replaces the set of brokers to which a control connection stays open, so that their exit is detected at once.
func (l *Link) Keep(ids []metadata.BrokerID) {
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
		l.spawn(func() { l.keepConnected(l.controlConnTo(id), dropped[i]) })
	}
}

// keepConnected redials a control connection whenever it breaks, until dropped is closed.
func (l *Link) keepConnected(c *controlConn, dropped <-chan struct{}) {
	backoff, failures := tick.Backoff{First: minRedial, Max: maxRedial}, 0
	for {
		p, dialing := c.connOrStartDial()
		if p != nil {
			failures = 0
			select {
			case <-p.done:
			case <-dropped:
				return
			}
			if !tick.SleepOr(l.stop, dropped, minRedial) {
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
			if !tick.SleepOr(l.stop, dropped, backoff.Pause(failures)) {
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
	req     kmsg.Request
	answers chan []byte // the body
}

func (l *Link) newPipelinedConn(conn net.Conn, to metadata.BrokerID) (*pipelinedConn, error) {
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
	return &BrokenError{Broker: p.to, Err: p.mu.err}
}

// call sends a request and returns the body of its response.
func (p *pipelinedConn) call(ctx context.Context, req kmsg.Request) ([]byte, error) {
	w := &pendingCall{req: req, answers: make(chan []byte, 1)}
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
	case body := <-w.answers:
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
		_, body, err := splitAnswer(frame, w.req)
		if err != nil {
			return err
		}
		select {
		case w.answers <- body:
		default:
			return errFrame // the peer has answered one request twice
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
