package protocol

import (
	"context"
	"fmt"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Call is a request in flight. A handler keeps it until it responds. Each call is completed exactly
// once, from any goroutine, by Reply, ReplyProduce, ReplyFetch, ReplyShareFetch, NoReply or
// CloseWithError. A second response is a bug and panics. Responding to a call whose connection has
// closed is not an error: the response's resources are released.
type Call struct {
	conn           *conn
	api            *apiEntry
	version        int16
	hasBigBodySlot bool // this call holds the server's one slot for decoding a big body
	timed          bool // see IsTimedForQuota
	corr           int32
	clientID       string
	received       time.Time
	size           int // of the request's frame, in bytes

	body        []byte
	frame       atomic.Pointer[buffer] // held until the body is released
	request     any                    // the decoded request; a recycler is returned to its pool
	annotations atomic.Pointer[callAnnotations]

	throttle  time.Duration
	heldBytes int // bytes that the handler retains until it responds; see ChargeMemory

	intendedWait atomic.Int64 // a time.Duration; see MayWaitUntil

	responded atomic.Bool
	done      bool          // the call is complete; guarded by replies.mu
	next      *Call         // the next call in the connection's replies queue
	out       *ResponseBody // nil: nothing is sent
	charged   int           // bytes charged to the connection's backlog; guarded by replies.mu
}

// recycler is a pooled decoded request.
type recycler interface{ recycle() }

// ConnInfo describes a connection. It is immutable, and is replaced when the client reports its software.
type ConnInfo struct {
	ID            uint64 // unique in this process
	Listener      string
	Remote, Local netip.AddrPort
	ClientName    string // client.software.name from ApiVersions v3+ (KIP-511); "" until then
	ClientVersion string
}

// Ctx returns a context that is cancelled when the connection closes. A handler that parks a call
// must watch it, so that nothing waits for a client that has disconnected.
func (c *Call) Ctx() context.Context { return c.conn.ctx }

// Key is the API key.
func (c *Call) Key() int16 { return c.api.Key }

// Version is the request's version, within the range that its API serves.
func (c *Call) Version() int16 { return c.version }

// ClientID is the header's client id; a null one is "".
func (c *Call) ClientID() string { return c.clientID }

// Conn describes the connection on which the call arrived.
func (c *Call) Conn() *ConnInfo { return c.conn.info.Load() }

// ReceivedAt returns the time at which the whole frame had been read.
func (c *Call) ReceivedAt() time.Time { return c.received }

// Reply responds with a kmsg message in the request's version. The message is encoded before Reply
// returns, so the caller may reuse it.
func (c *Call) Reply(resp kmsg.Response) {
	if resp.Key() != c.api.Key {
		panic(fmt.Sprintf("protocol: request %d answered with response %d", c.api.Key, resp.Key()))
	}
	resp.SetVersion(c.version)
	if c.throttle > 0 {
		if r, ok := resp.(kmsg.SetThrottleResponse); ok {
			r.SetThrottle(millis(c.throttle))
		}
	}
	c.reportErrors(errorsIn(resp))
	c.notifyObserver(resp)
	if c.api.Observe != nil && c.request != nil {
		c.api.Observe(c, c.request.(kmsg.Request), resp)
	}
	c.replyEncoded(resp)
}

// replyEncoded responds with r in r's own version.
func (c *Call) replyEncoded(r kmsg.Response) {
	p := NewResponseBody()
	body, err := AppendResponse(p.buf, r)
	if err != nil {
		p.Discard()
		c.CloseWithError(err)
		return
	}
	p.buf = body
	c.respond(r, p)
}

// ReplyProduce responds to a Produce request. The caller may reuse r when it returns.
func (c *Call) ReplyProduce(r *ProduceResponse) {
	c.reportErrors(r.responseErrors())
	p := NewResponseBody()
	if c.throttle > 0 {
		throttled := *r // the caller reuses r
		throttled.ThrottleTime, r = c.throttle, &throttled
	}
	p.buf = AppendProduceResponse(p.buf, c.version, r)
	c.respond(r, p)
}

// ReplyFetch responds to a Fetch request, and takes ownership of the file ranges in r. The caller
// may reuse the rest of r when it returns.
func (c *Call) ReplyFetch(r *FetchResponse) {
	c.reportErrors(r.responseErrors())
	p := NewResponseBody()
	if c.throttle > 0 {
		throttled := *r // the caller reuses r
		throttled.ThrottleTime, r = c.throttle, &throttled
	}
	EncodeFetchResponse(c.version, r, p)
	c.respond(r, p)
}

// NoReply completes a call that gets no response: Produce with acks=0.
func (c *Call) NoReply() { c.respond(nil, nil) }

// respond completes the call with the body p, which is the encoding of resp, and takes ownership of
// p. File ranges are read and sent on a goroutine of the connection, never on the caller's.
func (c *Call) respond(resp any, p *ResponseBody) {
	c.markResponded(resp)
	c.conn.finish(c, p)
}

// CloseWithError closes the connection instead of responding. Earlier responses are still sent if
// they are complete.
func (c *Call) CloseWithError(reason error) {
	c.reportErrors([]ResponseError{{Code: CodeConnectionClosed, Err: reason}})
	c.markResponded(nil)
	c.conn.fail(c, reason)
}

// CloseWithProduceError is CloseWithError for a Produce request with acks=0. r is the response that
// is not sent.
func (c *Call) CloseWithProduceError(r *ProduceResponse, reason error) {
	c.reportErrors(r.responseErrors())
	c.markResponded(nil)
	c.conn.fail(c, reason)
}

// RunAsync runs f soon on the connection's second goroutine, with no locks held. It never blocks,
// so it may be called under any lock. f does not run if the connection closes first: use Ctx for
// cleanup. The functions of one connection run one at a time, but concurrently with the handler of
// a newer request.
func (c *Call) RunAsync(f func()) { c.conn.schedule(f) }

// ReleaseBody releases the request's frame, which invalidates every byte slice of the request.
// Completing a call releases its body automatically.
func (c *Call) ReleaseBody() {
	if f := c.frame.Swap(nil); f != nil {
		c.body = nil // or it would keep the buffer from being collected
		f.release()
	}
}

// ReleaseRequest is like ReleaseBody, and also returns a ProduceRequest or FetchRequest to its
// pool. A handler that parks the call calls it first, so that the request's memory is not held
// meanwhile.
func (c *Call) ReleaseRequest() {
	c.ReleaseBody()
	if pooled, ok := c.request.(recycler); ok {
		pooled.recycle()
	}
	c.request = nil
}

func (c *Call) markResponded(resp any) {
	if c.responded.Swap(true) {
		panic(fmt.Sprintf("protocol: %s call answered twice", c.api.name))
	}
	c.logIfSlow(resp)
	c.notifyObserver(nil)
	c.ReleaseRequest()
}

// responseHeaderHasTags reports whether the response header has tagged fields. That of ApiVersions
// never has them, because the client may not know yet that the broker supports them.
func (c *Call) responseHeaderHasTags() bool {
	return c.version >= c.api.flexible && c.api.Key != keyAPIVersions
}

// Body returns the request's undecoded body, for a wrapper around API.Serve. It is valid until the
// wrapped Serve is called or the call is completed.
func (c *Call) Body() []byte { return c.body }
