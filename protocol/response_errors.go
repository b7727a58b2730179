package protocol

import (
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/errorstats"
)

// The server scans each response for error codes itself, so that no handler can forget to report
// one. Many responses have only a code, so handlers add the broker's own reason with
// Call.RecordErrorReason.

// ResponseError is an error in a response. Adjacent partitions of a topic with the same error are
// reported as one ResponseError. Where all entries of a response are listed, as for a CallObserver,
// a Code of 0 stands for a success.
type ResponseError struct {
	Code   int16
	Reason string // the response's message, or else that of Err; may be empty
	Err    error  // what the handler passed to RecordErrorReason for this code; may be nil

	// The names come from the response or the request. Name is that of any other resource, such as
	// a user.
	Topic, Group, TxnID, Name string
	TopicID                   uuid.UUID
	Partition                 int32
}

// callAnnotations holds the reasons for a call's errors, and its observer. Most calls have neither.
type callAnnotations struct {
	mu       sync.Mutex
	reasons  map[reasonKey]error
	observer CallObserver
}

type reasonKey struct {
	topic string
	code  int16
}

func (c *Call) lockedAnnotations() *callAnnotations {
	if c.annotations.Load() == nil {
		c.annotations.CompareAndSwap(nil, &callAnnotations{reasons: map[reasonKey]error{}})
	}
	n := c.annotations.Load()
	n.mu.Lock()
	return n
}

// RecordErrorReason records why the response will have an error code, for one topic or, if topic is
// "", for any. It returns the code, and does nothing if the code is 0.
func (c *Call) RecordErrorReason(topic string, code int16, reason error) int16 {
	if code == 0 {
		return 0
	}
	n := c.lockedAnnotations()
	defer n.mu.Unlock()
	if key := (reasonKey{topic, code}); n.reasons[key] == nil {
		n.reasons[key] = reason
	}
	return code
}

// Caller returns the client in the form that errorstats.Counters uses.
func (c *Call) Caller() errorstats.Caller { return c.Identity().Caller(c.clientID) }

// CountWrite counts a successful write in the producer statistics.
func (c *Call) CountWrite(w errorstats.ProducedBatch) {
	w.Throttled = c.throttle > 0
	c.conn.srv.opts.ErrorStats.AddProducedBatch(&c.conn.producerCache, c.Caller(), w)
}

// reportErrors adds details to the errors of a response, and passes them to ServerOptions.OnErrors.
func (c *Call) reportErrors(found []ResponseError) {
	if onErrors := c.conn.srv.opts.OnErrors; len(found) > 0 && onErrors != nil {
		c.addErrorDetails(found)
		onErrors(c, found)
	}
}

// addErrorDetails adds the resource names and reasons that the response does not contain.
func (c *Call) addErrorDetails(found []ResponseError) {
	o, n := &c.conn.srv.opts, c.lockedAnnotations()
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

func (n *callAnnotations) reasonFor(r *ResponseError) error {
	if err := n.reasons[reasonKey{r.Topic, r.Code}]; err != nil {
		return err
	}
	return n.reasons[reasonKey{code: r.Code}]
}

// CodeConnectionClosed is the code of a ResponseError for which the connection is closed instead of
// a response being sent. It is the error that clients report in that case.
var CodeConnectionClosed = kerr.NetworkException.Code

// countClose counts a connection that the server closes outside any handler. A peer that has sent
// no Kafka request is taken for a port check, and is not counted.
func (c *conn) countClose(reason error) {
	r := errorstats.ClientError{Request: "Kafka", Error: errorstats.NameBadRequest}
	unsupported, isUnsupported := errors.AsType[*UnsupportedError](reason)
	switch {
	case isUnsupported && c.srv.table.find(unsupported.Key) != nil:
		r.Request = KafkaAPIName(c.srv.table.find(unsupported.Key).name)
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
	if c.authDeadline.Load() != 0 {
		r.Request = errorstats.ConnectRequestName
	}
	r.Class, r.Reason = errorstats.ClassOf(r.Request, r.Error), reason.Error()
	c.srv.opts.ErrorStats.Add(r)
}
