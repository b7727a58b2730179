package protocol

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/memory"
)

// A response's size is known only after it has been built, so its memory cannot be reserved in
// advance. Instead, waiting requests and unsent responses are charged to their connection, and
// three rules bound the total:
//
//   - While a memory pool is low, the server stops reading from the connections that are charged to
//     it.
//   - While the Responses pool is full, their clients must read responses without stalling.
//   - At twice that pool's size, the connections with the oldest unread responses are closed
//     immediately.

const (
	// unchargedBytes is how many bytes of waiting requests, and again of responses, a connection
	// may hold without being charged. That covers the five requests that a client has in flight.
	unchargedBytes = 16 << 10
	// callBytes is what a waiting request costs at least: the call, its handler's state and a timer.
	callBytes = 2 << 10
	// responseBytes is the memory that a completed call uses in addition to its body, and
	// rangeBytes is that of one file range.
	responseBytes = 256
	rangeBytes    = 64
)

// backlog is the memory of a connection's requests in flight. It is guarded by replies.mu.
type backlog struct {
	calls, responses memory.Account
	since            time.Duration // when responses were first charged, or the last write ended
}

func newBacklog(pools *memory.ServerPools) backlog {
	return backlog{
		calls:     memory.Account{Pool: pools.Calls, Free: unchargedBytes},
		responses: memory.Account{Pool: pools.Responses, Free: unchargedBytes},
	}
}

// chargeWaitingCall charges the connection for a call whose handler has returned without
// responding.
func (b *backlog) chargeWaitingCall(c *Call) {
	c.charged = callBytes + len(c.clientID) + c.heldBytes
	b.calls.Add(c.charged)
}

// chargeResponse replaces a call's charge as a waiting request with the charge for its response.
func (b *backlog) chargeResponse(c *Call, now func() time.Duration) {
	b.calls.Add(-c.charged)
	c.charged = responseBytes + len(c.clientID)
	if c.out != nil {
		c.charged += cap(c.out.buf) + rangeBytes*cap(c.out.files) + c.out.held
	}
	before := b.responses.Charged()
	b.responses.Add(c.charged)
	if before == 0 && b.responses.Charged() > 0 {
		b.since = now()
	}
}

// memoryIsLow reports whether memory is so low that the connection must not add to its backlog.
func (b *backlog) memoryIsLow() bool {
	return b.calls.Charged() > 0 && b.calls.Pool.Full() || b.responses.Charged() > 0 && !b.responses.Pool.UnderHalfFull()
}

// MemoryBudget is the budget from which a handler reserves memory for its own buffers.
func (c *Call) MemoryBudget() *memory.Budget { return c.conn.srv.opts.Memory }

// ChargeMemory declares that the handler retains about n bytes until it responds. Call it within
// API.Serve.
func (c *Call) ChargeMemory(n int) { c.heldBytes += n }

// unreadBytes returns the bytes charged for the connection's unsent responses, and since when they
// have waited.
func (r *replies) unreadBytes() (bytes int, since time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.backlog.responses.Charged(), r.mu.backlog.since
}

// closeSlowReaders runs Server.closeSlowReaders, but only if this connection holds unread responses
// itself. Closing hundreds of other connections takes long, and a client with a small request must
// not wait for that.
func (c *conn) closeSlowReaders() {
	if !c.srv.memory.Responses.Full() {
		return
	}
	if bytes, _ := c.replies.unreadBytes(); bytes > 0 {
		c.srv.closeSlowReaders()
	}
}

// closeSlowReaders closes connections while unread responses take more than twice their pool. It
// spares the newest, so that a response of any size can be sent alone. Other brokers are never
// closed. Closing a socket waits for its reader, so closeSlowReaders must not be called from within
// a read.
func (s *Server) closeSlowReaders() {
	pool := s.memory.Responses
	if pool.Used() <= 2*pool.Size() || s.opts.Internal {
		return
	}
	type holder struct {
		*conn
		bytes int
		since time.Duration
	}
	var holders []holder
	for _, c := range s.connections() {
		if bytes, since := c.replies.unreadBytes(); bytes > 0 {
			holders = append(holders, holder{c, bytes, since})
		}
	}
	slices.SortFunc(holders, func(a, b holder) int { return cmp.Compare(a.since, b.since) })
	for ; len(holders) > 1 && pool.Used() > pool.Size()/2*3; holders = holders[1:] {
		holders[0].end(errUnread)
	}
}
