// Package mirrortest provides both sides of a mirror for the tests of package mirror's subpackages:
// Source, a fake Kafka cluster that a test controls, and Destination, which has only the parts of a
// broker that a mirror needs.
package mirrortest

import (
	"encoding/binary"
	"io"
	"maps"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
)

// emptyFetchDelay is how long the source holds a fetch that finds no records.
const emptyFetchDelay = 10 * time.Millisecond

// Source is a fake Kafka cluster of two brokers, 0 and 1, on loopback. It builds its responses from
// a State that the test edits, so the test can trigger at any moment what a real cluster does only
// by accident: lose records, keep a deposed leader, or reject one request. Broker 0 coordinates all
// groups.
type Source struct {
	t         testing.TB
	listeners [2]net.Listener
	running   sync.WaitGroup

	mu           sync.Mutex
	state        State
	down         bool
	conns        map[net.Conn]bool
	interceptors map[kmsg.Key]func(broker int32, resp kmsg.Response)
	requests     []kmsg.Request
	sessions     map[int32]fetchSession
}

// NewSource starts a source without topics. It stops when the test ends.
func NewSource(t testing.TB) *Source {
	t.Helper()
	s := &Source{
		t: t, conns: map[net.Conn]bool{}, interceptors: map[kmsg.Key]func(int32, kmsg.Response){},
		sessions: map[int32]fetchSession{},
		state: State{
			ClusterID: "source", Versions: maps.Clone(versions), Topics: map[string]*Topic{},
			Groups: map[string]*Group{},
		},
	}
	t.Cleanup(s.running.Wait)
	for i := range s.listeners {
		s.ChangeAddress(int32(i))
	}
	t.Cleanup(func() { s.SetDown(true) })
	return s
}

// ChangeAddress gives a broker another port. Its former port closes every connection at its next request.
func (s *Source) ChangeAddress(broker int32) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatal(err)
	}
	s.WithState(func(*State) { s.listeners[broker] = l })
	s.t.Cleanup(func() { _ = l.Close() })
	s.running.Go(func() { s.accept(broker, l) })
}

// Address is the source's bootstrap.servers.
func (s *Source) Address() string { return s.listeners[0].Addr().String() }

// WithState lets f read or change the state. No request is served in the meantime.
func (s *Source) WithState(f func(*State)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.state)
}

// WithPartition is WithState for one partition.
func (s *Source) WithPartition(topic string, index int, f func(*Partition)) {
	s.WithState(func(st *State) { f(st.Topics[topic].Partitions[index]) })
}

// Write appends one batch to a partition for each value.
func (s *Source) Write(topic string, index int, values ...string) {
	s.WithPartition(topic, index, func(p *Partition) { p.Write(values...) })
}

// SetDown takes the source away, or brings it back. While it is down it closes every connection.
// It keeps its ports, so that no other test can get them.
func (s *Source) SetDown(down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = down
	if down {
		for c := range s.conns {
			_ = c.Close()
		}
	}
}

// InterceptResponses lets edit change every response of type R before it is sent, until undo is
// called. It replaces an earlier interceptor for that type.
func InterceptResponses[R kmsg.Response](s *Source, edit func(broker int32, resp R)) (undo func()) {
	var none R
	key := kmsg.Key(none.Key())
	s.WithState(func(*State) { s.interceptors[key] = func(broker int32, resp kmsg.Response) { edit(broker, resp.(R)) } })
	return func() { s.WithState(func(*State) { delete(s.interceptors, key) }) }
}

// ServedRequests returns the requests of type R that the source has served, oldest first.
func ServedRequests[R kmsg.Request](s *Source) (found []R) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, req := range s.requests {
		if r, ok := req.(R); ok {
			found = append(found, r)
		}
	}
	return found
}

// AwaitRequests waits until the source has served n more requests of type R, and returns them. A
// client that sends the second one has handled the response to the first.
func AwaitRequests[R kmsg.Request](s *Source, n int) []R {
	s.t.Helper()
	before := len(ServedRequests[R](s))
	testkit.Eventually(s.t, "more requests at the source", func() bool { return len(ServedRequests[R](s)) >= before+n })
	return ServedRequests[R](s)[before:]
}

func (s *Source) accept(broker int32, l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		s.running.Go(func() { s.serve(broker, c) })
	}
}

func (s *Source) serve(broker int32, c net.Conn) {
	defer func() { _ = c.Close() }()
	var down bool
	s.WithState(func(*State) { s.conns[c], down = true, s.down })
	if down {
		return
	}
	for {
		req, correlation, ok := s.readRequest(c)
		var moved bool
		s.WithState(func(*State) { moved = s.listeners[broker].Addr().String() != c.LocalAddr().String() })
		if !ok || moved {
			return
		}
		resp, delay := s.respond(broker, req)
		<-time.After(delay)
		frame := kbin.AppendInt32(make([]byte, 4), correlation)
		if resp.IsFlexible() && resp.Key() != kmsg.ApiVersions.Int16() {
			frame = append(frame, 0) // no tagged fields
		}
		frame = resp.AppendTo(frame)
		binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
		if _, err := c.Write(frame); err != nil {
			return
		}
	}
}

func (s *Source) readRequest(c net.Conn) (req kmsg.Request, correlation int32, ok bool) {
	var size uint32
	if binary.Read(c, binary.BigEndian, &size) != nil {
		return nil, 0, false
	}
	r := kbin.Reader{Src: make([]byte, size)}
	if _, err := io.ReadFull(c, r.Src); err != nil {
		return nil, 0, false
	}
	req = kmsg.RequestForKey(r.Int16())
	req.SetVersion(r.Int16())
	correlation = r.Int32()
	r.NullableString() // the client id
	if req.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	err := req.ReadFrom(r.Src)
	if err != nil {
		s.t.Errorf("the source cannot decode a %T: %v", req, err)
	}
	return req, correlation, err == nil
}

// respond returns the response to a request, and how long to hold it back.
func (s *Source) respond(broker int32, req kmsg.Request) (resp kmsg.Response, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp = req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	s.handle(broker, req, resp)
	if edit := s.interceptors[kmsg.Key(req.Key())]; edit != nil {
		edit(broker, resp)
	}
	s.requests = append(s.requests, req)
	if fetched, ok := resp.(*kmsg.FetchResponse); ok && !hasRecords(fetched) {
		delay = emptyFetchDelay
	}
	return resp, delay
}
