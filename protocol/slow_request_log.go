package protocol

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A request is timed from its receipt until its handler responds. Unlike karst_request_seconds,
// that excludes the time until the response has been sent, which is often long in a healthy
// cluster: a response can be queued behind a fetch that waits for records, and a consumer may not
// read its socket while it processes records. A request is also logged if its client has
// disconnected.

const (
	// slowRequestThreshold is the duration, beyond its intended wait, at which a request is logged.
	slowRequestThreshold = 2 * time.Second
	// slowRequestLines is the number of slow requests that are logged in 10 seconds.
	slowRequestLines = 10
	// maxLoggedTopics is the number of topics that one line names.
	maxLoggedTopics = 5
)

// MayWaitUntil declares that the call waits intentionally until t at the latest. The time before t
// does not count towards logging the request as slow. Any goroutine may call it.
func (c *Call) MayWaitUntil(t time.Time) { c.intendedWait.Store(int64(max(t.Sub(c.received), 0))) }

// MayWaitIndefinitely declares that other clients determine how long the call waits, so it is never
// logged as slow.
func (c *Call) MayWaitIndefinitely() { c.intendedWait.Store(math.MaxInt64) }

// logIfSlow logs a slow call. resp is its response, or nil if it has none. Requests from brokers and
// Karst's own requests are exempt; many of the latter run a long operation, such as a backup.
func (c *Call) logIfSlow(resp any) {
	s, took, wait := c.conn.srv, time.Since(c.received), time.Duration(c.intendedWait.Load())
	if took-wait < slowRequestThreshold || s.opts.Internal || c.api.Key >= firstKarstKey {
		return
	}
	omitted, allowed := s.slowLines.allowAndCount(s.now(), slowRequestLines)
	if !allowed {
		return
	}
	args := []any{
		"api", KafkaAPIName(c.api.name), "took", took.Round(time.Millisecond).String(),
		"intended_wait", wait.Round(time.Millisecond).String(), "user", clipName(c.Identity().Principal),
		"client_id", clipName(c.clientID), "address", c.Conn().Remote.String(),
	}
	entries := c.entriesOf(resp)
	c.addErrorDetails(entries)
	s.log.Info("slow request", append(appendNames(args, entries), "omitted", omitted)...)
}

// entriesOf returns the topics and other resources that a call concerns. They come from the
// response, because a handler that waits has released its request.
func (c *Call) entriesOf(resp any) (entries []ResponseError) {
	switch r := resp.(type) {
	case *ProduceResponse:
		for _, t := range r.Topics {
			entries = append(entries, ResponseError{Topic: t.Name, TopicID: t.ID})
		}
	case *FetchResponse:
		var idle []ResponseError // listed last, because they cannot have caused the delay
		for _, t := range r.Topics {
			if len(t.Partitions) > 0 {
				entries = append(entries, ResponseError{Topic: t.Name, TopicID: t.ID})
			} else {
				idle = append(idle, ResponseError{Topic: t.Name, TopicID: t.ID})
			}
		}
		entries = append(entries, idle...)
	case kmsg.Response:
		entries = resultsIn(r, true)
	default:
		if req, ok := c.request.(*ProduceRequest); ok { // acks=0
			for _, t := range req.Topics {
				entries = append(entries, ResponseError{Topic: t.Name, TopicID: t.ID})
			}
		}
	}
	return entries
}

// appendNames adds the first topics of the entries, and the first group, to the arguments of a log
// line.
func appendNames(args []any, entries []ResponseError) []any {
	var topics []string
	seen, group := map[string]bool{}, ""
	for _, e := range entries {
		group = cmp.Or(group, e.Group)
		if e.Topic == "" || seen[e.Topic] {
			continue
		}
		seen[e.Topic] = true
		if len(topics) < maxLoggedTopics {
			topics = append(topics, clipName(e.Topic))
		}
	}
	if len(topics) > 0 {
		args = append(args, "topics", topics)
	}
	if more := len(seen) - len(topics); more > 0 {
		args = append(args, "more_topics", more)
	}
	if group != "" {
		args = append(args, "group", clipName(group))
	}
	return args
}

// clipName truncates a name that a client has chosen. Every valid topic name fits.
func clipName(name string) string { return fmt.Sprintf("%.256s", name) }
