// Package archiveops implements the client side of the operations on the object store, backups,
// restores and deleted topics.
//
// The brokers do the work and hold all state. No request takes longer than kctlmsg.WorkerTimeout,
// so long-running work is polled or done in steps, and an interrupted operation can be run again.
// The client's Timeout bounds how long the brokers may fail to respond, not the whole operation.
//
// The client assembles the status from the responses of all brokers. That needs no calls between
// brokers, and the part of an unresponsive broker is shown as unknown.
package archiveops

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrUnsupported means that the brokers are Apache Kafka.
var ErrUnsupported error = &operr.Error{
	Kind: operr.KindPrecondition, Text: "this cluster does not support an object store or backups",
	Advice: "these features require Karst brokers; check that -b does not specify an Apache Kafka cluster",
}

// responseTimeout is longer than kctlmsg.WorkerTimeout, so that a broker that reaches its own
// timeout can still report what it was waiting for.
const responseTimeout = kctlmsg.WorkerTimeout + ops.ResponseTimeout

// Client sends the operations to a cluster. It is not safe for concurrent use.
type Client struct {
	ops.Client
	last *kgo.Broker // the broker that responded last; nil: look up the controller
	// throttled is when the object store's throttling first failed the current request, or zero.
	throttled time.Time
}

// Open derives a client whose timeout is long enough for operations on the object store. The caller
// closes it.
func Open(c ops.Client) (_ *Client, err error) {
	if c.Kafka, err = c.Derive(kgo.RequestTimeoutOverhead(responseTimeout)); err != nil {
		return nil, err
	}
	return &Client{Client: c}, nil
}

// Close ends the connections.
func (c *Client) Close() { c.Kafka.Close() }

// response is the response to one of Karst's own requests, which can contain a failure.
type response interface{ AsFailure() kctlmsg.Failure }

// busyResponse can indicate that a broker is still working on the request. That is not an error:
// the caller shows the progress and repeats the request, for as long as it takes.
type busyResponse interface{ InProgress() bool }

// call sends a request to the controller, or to any broker while there is no controller. All
// requests are idempotent, so it retries after the loss of a broker or a change of controller.
func call[Q any, A response](ctx context.Context, c *Client, m kctlmsg.Method[Q, A], q Q) (a A, err error) {
	failover := ops.Retry{Retriable: c.retriable, Backoff: 100 * time.Millisecond, Timeout: c.Timeout}
	err = failover.Do(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, responseTimeout)
		defer cancel()
		if c.last == nil {
			c.last, err = c.controller(ctx, m.Key())
		}
		if err == nil {
			a, err = m.Call(ctx, c.last, q)
		}
		if b, ok := any(a).(busyResponse); ok && err == nil && b.InProgress() {
			return nil
		}
		if err = cmp.Or(err, rejectionError(a.AsFailure())); err != nil {
			c.last = nil
		} else {
			c.throttled = time.Time{}
		}
		return err
	})
	return a, cmp.Or(ctx.Err(), err)
}

// controller returns the controller, or any broker while there is none. It fails if the brokers do
// not support the request with the given API key.
func (c *Client) controller(ctx context.Context, key int16) (*kgo.Broker, error) {
	b, err := c.BrokerSupporting(ctx, key, ErrUnsupported)
	if err != nil {
		return nil, err
	}
	cluster, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, b)
	if err != nil || cluster.ControllerID < 0 {
		return b, err
	}
	return c.Kafka.Broker(int(cluster.ControllerID)), nil
}

// retriable reports whether a failed request should be repeated. Of the errors that a broker
// returns, only a timeout is retriable, and throttling by the object store until c.Timeout has
// elapsed.
func (c *Client) retriable(err error) bool {
	if errors.As(err, new(throttledError)) {
		c.throttled = cmp.Or(c.throttled, time.Now())
		return time.Since(c.throttled) < c.Timeout
	}
	if f, ok := errors.AsType[*operr.Error](err); ok {
		return f.Kind == operr.KindTimeout
	}
	return !operr.IsDenied(err)
}

// rejectionError converts a broker's failure into an error of the right kind. The error does not
// carry the Kafka code, whose name and advice would be misleading: they are not about the object
// store.
func rejectionError(f kctlmsg.Failure) error {
	if f.Err() == nil {
		return nil
	}
	err := &operr.Error{Text: f.Reason}
	switch code := kerr.ErrorForCode(f.Code); code {
	case kerr.ResourceNotFound, kerr.UnknownTopicOrPartition:
		err.Kind = operr.KindNotFound
	case kerr.TopicAlreadyExists:
		err.Kind = operr.KindConflict
	case kerr.InvalidTopicException, kerr.InvalidConfig:
		err.Kind = operr.KindInvalid
	case kerr.NotController, kerr.RequestTimedOut, kerr.ThrottlingQuotaExceeded:
		err.Kind = operr.KindTimeout
	case kerr.PolicyViolation, kerr.InvalidRequest:
		err.Kind = operr.KindPrecondition
	case kerr.TopicAuthorizationFailed:
		return operr.FromCode(f.Code, &f.Reason)
	default:
		err.Advice = "run `kctl store check` to test access to the object store from every broker"
	}
	if f.Cause.Is(kctlmsg.CauseStoreThrottled, f.Reason) {
		return throttledError{err}
	}
	return err
}

// throttledError marks the failure of a request that the object store has throttled.
type throttledError struct{ error }

func (e throttledError) Unwrap() error { return e.error }
