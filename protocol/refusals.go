package protocol

import (
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/refusal"
)

// The server finds the errors in each response itself, so that no handler can forget to report one.
// Many responses have only a code, so handlers add the broker's own reason with Call.Explain.

// Refusal is an error in a response. Neighbouring partitions of a topic with the same error are one
// Refusal.
type Refusal struct {
	Code   int16
	Reason string // the response's message, or else that of Err; may be empty
	Err    error  // what the handler gave to Explain for this code; may be nil

	// The names are those that the response or the request has. Name is that of any other resource,
	// such as a user.
	Topic, Group, TxnID, Name string
	TopicID                   uuid.UUID
	Partition                 int32
}

// callNotes holds the reasons of a call's errors, and its witness. Most calls have neither.
type callNotes struct {
	mu      sync.Mutex
	reasons map[reasonKey]error
	witness Witness
}

type reasonKey struct {
	topic string
	code  int16
}

func (c *Call) lockedNotes() *callNotes {
	if c.notes.Load() == nil {
		c.notes.CompareAndSwap(nil, &callNotes{reasons: map[reasonKey]error{}})
	}
	n := c.notes.Load()
	n.mu.Lock()
	return n
}

// Explain says why the response will have an error code, for one topic or, with "", for any. It
// returns the code, and does nothing if that is 0.
func (c *Call) Explain(topic string, code int16, reason error) int16 {
	if code == 0 {
		return 0
	}
	n := c.lockedNotes()
	defer n.mu.Unlock()
	if key := (reasonKey{topic, code}); n.reasons[key] == nil {
		n.reasons[key] = reason
	}
	return code
}

// Caller is the client, as the refusal.Ledger knows it.
func (c *Call) Caller() refusal.Caller { return c.Identity().Caller(c.clientID) }

// Wrote counts a write that has succeeded.
func (c *Call) Wrote(w refusal.Write) {
	w.Throttled = c.throttle > 0
	c.conn.srv.opts.Ledger.Wrote(&c.conn.writer, c.Caller(), w)
}

// report completes the errors of a response, and hands them to ServerOptions.Refused.
func (c *Call) report(found []Refusal) {
	if refused := c.conn.srv.opts.Refused; len(found) > 0 && refused != nil {
		c.complete(found)
		refused(c, found)
	}
}

// complete adds the names and reasons that the response lacks.
func (c *Call) complete(found []Refusal) {
	o, n := &c.conn.srv.opts, c.lockedNotes()
	defer n.mu.Unlock()
	for i := range found {
		r := &found[i]
		if r.Topic == "" && !r.TopicID.IsZero() && o.TopicName != nil {
			r.Topic = o.TopicName(r.TopicID)
		}
		addNamesOfRequest(c.request, r)
		if r.Err == nil {
			r.Err = n.reasonFor(r)
		}
		if r.Reason == "" && r.Err != nil {
			r.Reason = r.Err.Error()
		}
	}
}

func (n *callNotes) reasonFor(r *Refusal) error {
	if err := n.reasons[reasonKey{r.Topic, r.Code}]; err != nil {
		return err
	}
	return n.reasons[reasonKey{code: r.Code}]
}

// CodeClosed is the code of a Refusal for which the connection is closed. Clients report it so.
var CodeClosed = kerr.NetworkException.Code

// countClose counts a connection that the server ends outside any handler. A peer that has not
// spoken Kafka's protocol is a port check.
func (c *conn) countClose(reason error) {
	r := refusal.Refusal{Request: "Kafka", Error: refusal.BadRequest}
	unsupported, isUnsupported := errors.AsType[*UnsupportedError](reason)
	switch {
	case isUnsupported && c.srv.table.find(unsupported.Key) != nil:
		r.Request = KafkaName(c.srv.table.find(unsupported.Key).name)
	case c.usage.requests.Load() == 0:
		return
	case errors.As(reason, new(*FrameSizeError)):
		reason = fmt.Errorf("%w (socket.request.max.bytes)", reason)
	case errors.As(reason, new(*ShortFileError)):
		r.Request, r.Error = "Fetch", kerr.KafkaStorageError.Message
	case !isUnsupported && !errors.Is(reason, errUnread):
		return
	}
	c.usage.mu.Lock()
	r.Caller = c.identity.Load().Caller(c.usage.clientID)
	c.usage.mu.Unlock()
	if c.loginBy.Load() != 0 {
		r.Request = refusal.Connect
	}
	r.Class, r.Reason = refusal.ClassOf(r.Request, r.Error), reason.Error()
	c.srv.opts.Ledger.Add(r)
}
