package clusterview

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"reflect"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Reasons why a broker does not send its report.
var (
	errFenced      = errors.New("the broker is fenced")
	errUnreachable = errors.New("the broker is unreachable")
	errStarting    = errors.New("the broker is starting")
)

// call is a request that the cluster view sends to a broker. Bodies are encoded in gob, which
// decodes large reports much faster than JSON.
//
// Gob matches struct fields by their Go names, ignores tags, and silently skips a field that the
// receiver does not know. Never rename an exported field, or change its type, if it is reachable
// from report, GroupDetail, leaderLogStats, historyQuery or envelope: during a rolling upgrade,
// other brokers would read it as zero. This includes the fields of other packages' types, such as
// kctlmsg.Node, kctlmsg.GroupProgress and replica.TopicStats, and the names of embedded types,
// which are field names too. Fields may be added.
//
// These calls have been released and keep their format. New calls between brokers go in
// cluster/wire.
type call[Q, A any] struct {
	method  kctlmsg.Method[[]byte, []byte]
	timeout time.Duration
	serve   func(*Service, context.Context, Q) (A, error)
}

var (
	endsCall    = call[[]uuid.UUID, leaderLogStats]{kctlmsg.ClusterViewLogEnds, 2 * time.Second, (*Service).serveLogEnds}
	groupCall   = call[string, *GroupDetail]{kctlmsg.ClusterViewGroup, 8 * time.Second, (*Service).serveGroup}
	historyCall = call[historyQuery, [][]Count]{kctlmsg.ClusterViewHistory, 400 * time.Millisecond, (*Service).serveHistory}
)

// PeerAPIs returns the routes for the cluster port. Their handlers block, so each call needs a
// connection of its own.
func (m *Service) PeerAPIs() []protocol.API {
	return []protocol.API{
		endsCall.route(m), groupCall.route(m), historyCall.route(m), m.partRoute(),
	}
}

type envelope[T any] struct {
	Body T
	Err  string
}

func encode[T any](body T, failure error) []byte {
	e := envelope[T]{Body: body}
	if failure != nil {
		e = envelope[T]{Err: failure.Error()}
	}
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(e); err != nil && failure == nil {
		return encode(body, err)
	}
	return b.Bytes()
}

func decode[T any](b []byte) (T, error) {
	var e envelope[T]
	err := gob.NewDecoder(bytes.NewReader(b)).Decode(&e)
	if err == nil && e.Err != "" {
		err = errors.New(e.Err)
	}
	if v := reflect.ValueOf(e.Body); err == nil && v.Kind() == reflect.Pointer && v.IsNil() {
		err = errors.New("the broker returned an empty response")
	}
	return e.Body, err
}

func (c call[Q, A]) route(m *Service) protocol.API {
	return c.method.API(func(from *protocol.Call, body []byte) {
		var a A
		q, err := decode[Q](body)
		if !m.running.Load() {
			err = errStarting
		}
		if err == nil {
			a, err = c.ask(from.Ctx(), m, m.o.ID, q)
		}
		c.method.Reply(from, encode(a, err))
	})
}

// ask sends the request to a broker, which may be this one.
func (c call[Q, A]) ask(ctx context.Context, m *Service, id metadata.BrokerID, q Q) (a A, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	if id == m.o.ID {
		return c.serve(m, ctx, q)
	}
	to, err := m.peer(ctx, id)
	if err != nil {
		return a, err
	}
	return c.send(ctx, to, q)
}

func (c call[Q, A]) send(ctx context.Context, to peer, q Q) (a A, err error) {
	body, err := c.method.Call(ctx, to, encode(q, nil))
	if err != nil {
		return a, err
	}
	return decode[A](body)
}

// peer is another broker.
type peer struct{ conn kctlmsg.Requester }

// peer returns a client for another broker, or the reason why that broker cannot respond.
func (m *Service) peer(ctx context.Context, id metadata.BrokerID) (peer, error) {
	if b, ok := m.o.Set.Image().Broker(id); !ok || b.Fenced {
		return peer{}, errFenced
	}
	if state, fresh := m.o.Impairments(); fresh && state.Disconnected(m.o.ID, id) { // the call would only time out
		return peer{}, errUnreachable
	}
	return peer{m.o.Peer(id)}, nil
}

// Request implements kctlmsg.Requester. It retries once, because the peer may have restarted while
// the connection was idle.
func (p peer) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp, err := p.conn.Request(ctx, req)
	if err != nil && ctx.Err() == nil {
		return p.conn.Request(ctx, req)
	}
	return resp, err
}

// Call implements wire.Caller.
func (p peer) Call(ctx context.Context, _ metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	return p.Request(ctx, req)
}

// failures holds the error of each broker that did not respond.
type failures map[metadata.BrokerID]error

// broadcast sends the request to all brokers concurrently.
func (c call[Q, A]) broadcast(ctx context.Context, m *Service, im *metadata.Image, q Q) (map[metadata.BrokerID]A, failures) {
	return forEachBroker(im, func(b *metadata.Broker) (A, error) { return c.ask(ctx, m, b.ID, q) })
}

// forEachBroker calls ask for all brokers concurrently, and collects the responses and the errors.
func forEachBroker[A any](im *metadata.Image, ask func(*metadata.Broker) (A, error)) (map[metadata.BrokerID]A, failures) {
	responses, failed := map[metadata.BrokerID]A{}, failures{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, b := range im.Brokers() {
		wg.Go(func() {
			a, err := ask(b)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[b.ID] = err
			} else {
				responses[b.ID] = a
			}
		})
	}
	wg.Wait()
	return responses, failed
}
