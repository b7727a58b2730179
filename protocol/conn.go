package protocol

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol/errorstats"
)

// A connection yields the CPU after turnRequests requests or turnBytes bytes. It sends its
// responses then, and also after each flushBytes bytes, so that the client can send more requests.
// A yield costs more than a flush, because it wakes another thread.
const (
	turnRequests = 64
	turnBytes    = 2 << 20
	flushBytes   = 128 << 10
)

// conn is one connection of a server. Its reading goroutine executes conn.run.
type conn struct {
	srv           *Server
	l             *listener
	nc            net.Conn
	ctx           context.Context // returned by Call.Ctx
	cancel        context.CancelFunc
	info          atomic.Pointer[ConnInfo]
	frames        frameReader
	replies       replies
	activity      activity
	names         interner
	usage         usage
	producerCache errorstats.ProducerCache

	tls          atomic.Pointer[tlsSocket] // nil: plain text, or still in the handshake
	sasl         *saslSession              // nil: the listener has no SASL
	authDeadline atomic.Int64              // deadline for the TLS handshake and the first authentication, in the time of Server.now; 0: none

	identity           atomic.Pointer[Identity]
	checkRevoked       atomic.Pointer[RevocationCheck] // reports whether the credentials have been revoked
	closeAfterResponse atomic.Bool                     // see Call.CloseAfterResponse
	mutedUntil         atomic.Int64                    // in the time of Server.now; 0: not throttled

	late    sync.WaitGroup // tracks the goroutine that writes late responses
	hasLate bool

	stopped func() bool // reports whether the server is shutting down
	relayed bool        // see Server.ServeRelayedConn

	ending sync.Once
	reason error // why the connection ended; set once, before cancel
}

func newConn(ctx context.Context, s *Server, l *listener, nc net.Conn) *conn {
	c := &conn{srv: s, l: l, nc: nc, stopped: func() bool { return ctx.Err() != nil }}
	c.ctx, c.cancel = context.WithCancel(ctx)
	c.info.Store(&ConnInfo{ID: s.nextID.Add(1), Listener: l.Name, Remote: addrPort(nc.RemoteAddr()), Local: addrPort(nc.LocalAddr())})
	c.identity.Store(&Identity{Principal: AnonymousPrincipal, Host: c.info.Load().Remote.Addr(), Listener: l.Name})
	c.frames = frameReader{
		ctx: c.ctx, buffers: s.buffers, maxBytes: s.opts.MaxFrameBytes, idle: c.flushBeforeBlocking,
		busy: c.activity.recordReaderResumed,
	}
	c.frames.open(nc)
	c.names.account = memory.Account{Pool: s.memory.Buffers, Free: unchargedNameBytes}
	c.replies.open(c)
	return c
}

func (r *replies) open(c *conn) {
	r.writer = responseWriter{nc: c.nc, raw: c.frames.raw, buffers: c.srv.memory.Buffers}
	r.activity, r.now, r.maxInFlight = &c.activity, c.srv.now, c.srv.opts.MaxInFlight
	r.heavyQueue = c.srv.heavyQueue
	r.metrics, r.shed, r.mu.backlog = c.srv.metrics, c.closeSlowReaders, newBacklog(c.srv.memory)
	if c.srv.opts.Internal { // the fetches that a follower keeps waiting must never stop its connection
		r.mu.backlog.calls.Free += 2 * MaxPipelinedFetches * callBytes
	}
	r.wake, r.room = make(chan struct{}, 1), make(chan struct{}, 1)
}

func addrPort(a net.Addr) netip.AddrPort {
	if tcp, ok := a.(*net.TCPAddr); ok {
		ap := tcp.AddrPort()
		return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
	}
	return netip.AddrPort{}
}

// run serves the connection until it ends.
func (c *conn) run() {
	c.activity.recordFrameComplete(c.srv.now())
	reason := c.serve()
	c.logTLSOnPlainListener(reason)
	_ = c.replies.flush() // best effort; the first error remains the reason
	c.end(reason)
	c.late.Wait()
	c.flushUserBytes()
	c.frames.releaseBuffer()
	c.names.reset()
	c.preauthSlot().Release()
}

// serve handles requests until a request cannot be read or served, and returns the reason.
func (c *conn) serve() (reason error) {
	if q := c.srv.opts.Quotas; q != nil && !c.l.exempt && !q.Admit(c.ctx, c.l.Name, c.identity.Load().Host) {
		c.srv.metrics.rejected.WithLabelValues("connection_rate").Inc()
		c.srv.opts.ErrorStats.AddRejectedConn(c.identity.Load().Caller(""), errorstats.NameConnectionLimit,
			"the client address exceeds its connection_creation_rate quota")
		c.reset()
		return errNotAdmitted
	}
	if err := c.setUpTLSAndSASL(); err != nil {
		return err
	}
	for heavy := false; ; {
		var err error
		if heavy, err = c.serveTurn(heavy); err != nil {
			return err
		}
		if heavy {
			c.frames.shrinkBuffer()
			c.srv.heavyQueue.waitForTurn()
		} else {
			runtime.Gosched()
		}
	}
}

// serveTurn handles requests until the connection should yield the CPU. It reports whether the turn
// was heavy: its requests or responses were large, or more requests are buffered. queued indicates
// that the connection has just waited in the cpuHeavyQueue.
func (c *conn) serveTurn(queued bool) (heavy bool, err error) {
	requests, bytes, flushed := 0, 0, 0
	var contendedAt time.Duration
	sent := c.replies.sent.Load()
	moved := func() int { return bytes + int(c.replies.sent.Load()-sent) }
	for ; requests < turnRequests && moved() < turnBytes; requests++ {
		if err := c.waitForInFlightSlot(); err != nil {
			return false, err
		}
		if err := c.ctx.Err(); err != nil { // skip the buffered requests of a closed connection
			return false, err
		}
		f, err := c.nextFrame()
		if err != nil {
			return false, err
		}
		bytes += len(f.bytes)
		if contendedAt == 0 && c.srv.heavyQueue.isFull() {
			if !queued && c.looksCPUHeavy(f) {
				c.srv.heavyQueue.waitForTurn()
			}
			contendedAt = c.srv.now()
		}
		if err := c.dispatch(f); err != nil {
			return false, err
		}
		if contendedAt != 0 && c.frames.w > c.frames.r && c.srv.now()-contendedAt > contendedTurnLimit {
			break
		}
		if bytes-flushed >= flushBytes {
			flushed = bytes
			if err := c.replies.flush(); err != nil {
				return false, err
			}
		}
	}
	return moved() > requests*chunkBytes || c.frames.w > c.frames.r, c.replies.flush()
}

// looksCPUHeavy reports, before a request is handled, whether it names many topics or partitions or
// more requests follow it. Without this check, the first requests of many connections would all run
// ahead of a small request. A Produce request's size does not count, since that is mostly records.
func (c *conn) looksCPUHeavy(f frame) bool {
	isProduce := len(f.bytes) >= 2 && binary.BigEndian.Uint16(f.bytes) == keyProduce
	return !isProduce && (len(f.bytes) > wideRequestBytes || c.frames.w > c.frames.r)
}

// flushBeforeBlocking runs before the reader blocks. It sends the responses that are complete.
func (c *conn) flushBeforeBlocking(r readerWait, got int) error {
	if err := c.replies.flush(); err != nil {
		return err
	}
	c.activity.recordWait(c.srv.now(), r, got)
	return nil
}

// waitForInFlightSlot waits while too many requests are in flight.
func (c *conn) waitForInFlightSlot() error {
	for c.replies.full() {
		c.frames.shrinkBuffer()
		if err := c.replies.flush(); err != nil {
			return err
		}
		if !c.replies.full() {
			return nil
		}
		if err := c.waitForSentResponse(); err != nil {
			return err
		}
	}
	return nil
}

func (c *conn) waitForSentResponse() error {
	c.activity.recordWait(c.srv.now(), waitingOffSocket, 0)
	select {
	case <-c.replies.room:
		c.activity.recordReaderResumed()
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

// sendEarlierResponses writes the responses that must be sent before the call starts.
func (c *conn) sendEarlierResponses(call *Call) error {
	if call.api.nonBlocking {
		return nil
	}
	err := c.replies.flush()
	for err == nil && call.api.sequential && c.replies.busy() {
		err = c.waitForSentResponse()
	}
	call.MayWaitUntil(time.Now()) // an earlier request that was slow is logged itself
	return err
}

// dispatch queues one request and runs its handler.
func (c *conn) dispatch(f frame) error {
	now := time.Now()
	h, err := c.header(f.bytes)
	if err == nil && c.sasl != nil {
		err = c.sasl.admit(h, now)
	}
	if err != nil {
		f.buf.release()
		return err
	}
	c.activity.recordFrameComplete(now.Sub(c.srv.started))
	c.usage.recordRequest(h.api.Key, h.version, h.clientID)
	call := &Call{conn: c, api: h.api, version: h.version, corr: h.corr, clientID: h.clientID, received: now, size: len(f.bytes) + 4, body: h.rest}
	call.frame.Store(f.buf)
	if err := c.sendEarlierResponses(call); err != nil {
		call.ReleaseBody()
		return err
	}
	c.replies.add(call)
	c.handle(call)
	if err := c.afterHandlerReturned(call); err != nil || c.sasl == nil {
		return err
	}
	return c.sasl.runBetweenRequests()
}

// afterHandlerReturned runs after a handler has returned. It starts the connection's second
// goroutine if that has a response to wait for or a callback to run.
func (c *conn) afterHandlerReturned(call *Call) error {
	late, failed := c.replies.markHandlerReturned(call)
	c.releaseBigBodySlot(call)
	c.closeSlowReaders()
	if failed != nil {
		return failed
	}
	if c.closeAfterResponse.Load() {
		return errRevoked
	}
	if late && !c.hasLate {
		c.hasLate = true
		c.late.Go(func() { c.end(c.replies.writeLateResponses(c.ctx)) })
	}
	return nil
}

// acquireBigBodySlot waits until no other request with a big body is being handled.
func (c *conn) acquireBigBodySlot(call *Call) error {
	if err := c.flushBeforeBlocking(notWaiting, 0); err != nil {
		return err
	}
	select {
	case c.srv.bigBodies <- struct{}{}:
		call.hasBigBodySlot = true
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

func (c *conn) releaseBigBodySlot(call *Call) {
	if call.hasBigBodySlot {
		call.hasBigBodySlot = false
		<-c.srv.bigBodies
	}
}

// finish, fail and schedule are the callbacks of a Call.
func (c *conn) finish(call *Call, p *ResponseBody) { c.replies.finish(call, p) }
func (c *conn) schedule(f func())                  { c.replies.schedule(f) }
func (c *conn) fail(call *Call, reason error) {
	c.replies.fail(fmt.Errorf("%s v%d: %w", call.api.name, call.version, reason))
}

// end closes the connection, once. Parked calls see their context end.
func (c *conn) end(reason error) {
	c.ending.Do(func() {
		c.reason = reason
		c.cancel()
		if responded := c.replies.discardUnsent(); !responded && c.stopped() {
			c.reset()
		} else if s := c.tls.Load(); s != nil {
			s.notifyClose()
		}
		c.nc.Close()
		c.srv.unregisterConn(c, reason)
	})
}

// stop ends reading, so that run sends the completed responses and returns. A peer that does not read them is disconnected.
func (c *conn) stop(grace time.Duration) {
	now := time.Now()
	c.nc.SetReadDeadline(now)
	c.nc.SetWriteDeadline(now.Add(grace))
}

// reset makes the close a TCP reset, so that the client retries elsewhere. Clients such as franz-go treat EOF on their first
// request as a configuration error and fail their records.
func (c *conn) reset() {
	if tcp, ok := c.nc.(interface{ SetLinger(sec int) error }); ok {
		_ = tcp.SetLinger(0)
	}
}

// closeIfTimedOutOrGone closes the connection if it has timed out or the peer has closed it.
func (c *conn) closeIfTimedOutOrGone(now time.Duration, allow timeouts) {
	if c.srv.memory.Responses.Full() && !c.srv.opts.Internal {
		bytes, _ := c.replies.unreadBytes()
		allow.holdsUnread = bytes > 0
	}
	end, ask := c.activity.check(now, c.replies.busyOrWriting(), allow)
	if ask && c.closedByPeer() {
		end = errors.New("peer hung up")
	}
	if by := c.authDeadline.Load(); by != 0 && now > time.Duration(by) {
		end = ErrPeerStalled
	}
	if end != nil {
		c.end(end)
	}
	c.closeIfRevoked()
}

// closedByPeer polls the socket for a close by the peer, which a connection misses while it is not reading.
func (c *conn) closedByPeer() bool {
	if c.frames.raw == nil {
		return false
	}
	gone := false
	err := c.frames.raw.Control(func(fd uintptr) { gone = peerClosed(fd) })
	return gone || err != nil
}
