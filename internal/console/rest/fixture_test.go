package rest

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

const recordsPath = "/v1/topics/t/records"

// fixture runs the API in a synctest bubble, against a scripted broker that has the topic t with
// one partition.
type fixture struct {
	t       *testing.T
	service *Service
	clients chan net.Conn
	layers  config.Layers // as of an upgraded cluster, unless set before the first call

	mu      sync.Mutex
	produce func(batch.Batch) (code int16, responded bool) // called under mu
	fetch   func(kmsg.FetchRequestTopicPartition, *kmsg.FetchResponseTopicPartition)
	open    int // connections to the broker
}

func withFixture(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{t: t, clients: make(chan net.Conn)}
		r.produce = func(batch.Batch) (int16, bool) { return 0, true }
		r.fetch = func(kmsg.FetchRequestTopicPartition, *kmsg.FetchResponseTopicPartition) {}
		broker := metadata.Broker{ID: 1, Incarnation: uuid.UUID{2}}
		im, _, err := metadata.EmptyImage().Apply(1, metadata.RegisterBroker{Broker: broker})
		r.must(err)
		im, _, err = im.Apply(2, metadata.CreateTopic{ID: uuid.UUID{1}, Name: "t", Partitions: [][]metadata.BrokerID{{1}}})
		r.must(err)
		r.service = New(Options{
			ID: 1, Image: func() *metadata.Image { return im }, Readers: 4, Memory: memory.New(memory.Options{Limit: 128 << 20}),
			Layers:   func(*metadata.Image, string) config.Layers { return r.layers },
			Security: im.Security,
			Decide:   func(acl.Request) acl.Decision { return acl.Decision{Allowed: true} },
			Dial: func(context.Context, protocol.Identity, metadata.BrokerID) (net.Conn, error) {
				near, far := net.Pipe()
				go r.serveKafka(far)
				return near, nil
			},
		})
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			r.service.Serve(w, q, User{Principal: cmp.Or(q.Header.Get("User"), "User:ann")})
		})}
		go func() { _ = server.Serve(r) }() // until Close
		test(r)
		stop, cancel := context.WithCancel(t.Context())
		cancel()
		r.must(r.service.Run(stop))
		r.must(server.Close())
		time.Sleep(2 * time.Minute) // for the scripted fetches
		for _, u := range r.service.o.Memory.Usage() {
			if u.Used != 0 {
				t.Errorf("%d bytes of %s are still claimed", u.Used, u.Name)
			}
		}
	})
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) Accept() (net.Conn, error) {
	if c, ok := <-r.clients; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (r *fixture) Close() error   { close(r.clients); return nil }
func (r *fixture) Addr() net.Addr { return &net.TCPAddr{} }

func (r *fixture) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *fixture) serveKafka(c net.Conn) {
	r.locked(func() { r.open++ })
	defer r.locked(func() { r.open-- })
	defer c.Close()
	for size := int32(0); binary.Read(c, binary.BigEndian, &size) == nil; {
		frame := make([]byte, size)
		if _, err := io.ReadFull(c, frame); err != nil {
			return
		}
		req := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(frame)))
		req.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
		if err := req.ReadFrom(frame[10+len(clientID)+1:]); err != nil {
			r.t.Error(err)
		}
		resp := r.respond(req)
		if resp == nil {
			return
		}
		frame = resp.AppendTo(make([]byte, 9))
		binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
		if _, err := c.Write(frame); err != nil {
			return
		}
	}
}

// respond returns the response to a request, or nil to close the connection.
func (r *fixture) respond(req kmsg.Request) kmsg.Response {
	resp := req.ResponseKind()
	switch q := req.(type) {
	case *kmsg.ListOffsetsRequest:
		resp.(*kmsg.ListOffsetsResponse).Topics = []kmsg.ListOffsetsResponseTopic{
			{Partitions: make([]kmsg.ListOffsetsResponseTopicPartition, 1)},
		}
	case *kmsg.ProduceRequest:
		p, responded := kmsg.NewProduceResponseTopicPartition(), false
		r.locked(func() { p.ErrorCode, responded = r.produce(q.Topics[0].Partitions[0].Records) })
		if !responded {
			return nil
		}
		resp.(*kmsg.ProduceResponse).Topics = []kmsg.ProduceResponseTopic{
			{Partitions: []kmsg.ProduceResponseTopicPartition{p}},
		}
	case *kmsg.FetchRequest:
		p := kmsg.NewFetchResponseTopicPartition()
		r.locked(func() { r.fetch(q.Topics[0].Partitions[0], &p) })
		if p.ErrorCode == 0 && p.RecordBatches == nil {
			time.Sleep(time.Duration(q.MaxWaitMillis) * time.Millisecond)
		}
		resp.(*kmsg.FetchResponse).Topics = []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{p}}}
	}
	return resp
}

// serveEndlessLog makes fetches return an endless sequence of batches, each with one record of the
// given size.
func (r *fixture) serveEndlessLog(size int) {
	r.fetch = func(q kmsg.FetchRequestTopicPartition, p *kmsg.FetchResponseTopicPartition) {
		b := batch.NewBuilder(batch.BuilderOptions{BaseOffset: q.FetchOffset})
		_ = b.Append(batch.Record{Value: []byte(strings.Repeat("x", size))}) // Build reports it
		built, err := b.Build()
		r.must(err)
		p.RecordBatches, p.HighWatermark, p.LastStableOffset = built, q.FetchOffset+1, q.FetchOffset+1
	}
}

// begin sends the head of a request, over a connection without buffers.
func (r *fixture) begin(call string, length int, headers ...string) net.Conn {
	near, far := net.Pipe()
	r.clients <- far
	r.t.Cleanup(func() { _ = near.Close() })
	head := append([]string{call + " HTTP/1.1", "Host: a", fmt.Sprint("Content-Length: ", length)}, headers...)
	_, err := io.WriteString(near, strings.Join(head, "\r\n")+"\r\n\r\n")
	r.must(err)
	return near
}

func (r *fixture) response(c net.Conn) *http.Response {
	r.t.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	r.must(err)
	return resp
}

// expect checks a call's status and the text in its body, and returns the body and how long the
// call took.
func (r *fixture) expect(call, body string, status int, words string, headers ...string) (string, time.Duration) {
	r.t.Helper()
	defer synctest.Wait() // the handler ends after its response, and the test may then change the script
	begun := time.Now()
	c := r.begin(call, len(body), headers...)
	defer c.Close()
	go func() { _, _ = io.WriteString(c, body) }() // the body of a rejected request may stay unread
	resp := r.response(c)
	text, err := io.ReadAll(resp.Body)
	r.must(err)
	if resp.StatusCode != status || !strings.Contains(string(text), words) {
		r.t.Fatalf("%s: %s %.300s, want %d with %s", call, resp.Status, text, status, words)
	}
	return string(text), time.Since(begun)
}
