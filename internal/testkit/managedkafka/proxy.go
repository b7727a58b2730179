// Package managedkafka makes a broker respond like a managed Kafka service, so that mirrors can be
// tested against it. A Proxy in front of the broker rewrites the responses as a Service specifies,
// and can require IAM authentication.
//
// The imitations are based on the services' documentation and on reports from their users. They do
// not guarantee that a real service behaves the same way.
package managedkafka

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Proxy forwards requests to a single broker without TLS. It expects a response to each request, so
// it cannot serve a producer with acks=0. Use the broker's own address to create topics and ACLs.
type Proxy struct {
	Addr string

	broker  string
	port    int32
	service atomic.Pointer[Service]
	fetched atomic.Int64
}

const host = "127.0.0.1"

// StartProxy runs a proxy that imitates the service until the test ends.
func StartProxy(t testing.TB, broker string, s Service) *Proxy {
	t.Helper()
	l, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Addr: l.Addr().String(), broker: broker, port: int32(l.Addr().(*net.TCPAddr).Port)}
	p.SetService(s)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			running.Go(func() { p.serve(ctx, client) })
		}
	})
	t.Cleanup(func() {
		cancel()
		_ = l.Close()
		running.Wait()
	})
	return p
}

// SetService changes the service that the proxy imitates, starting with the next request.
func (p *Proxy) SetService(s Service) { p.service.Store(&s) }

// FetchedBytes returns how many bytes of records the clients have received.
func (p *Proxy) FetchedBytes() int64 { return p.fetched.Load() }

func (p *Proxy) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	broker, err := new(net.Dialer).DialContext(ctx, "tcp", p.broker)
	if err != nil {
		return
	}
	defer broker.Close()
	defer context.AfterFunc(ctx, func() { _, _ = client.Close(), broker.Close() })()
	auth := session{iam: p.service.Load().IAM}
	for request := read(client); len(request) >= 8; request = read(client) {
		response, done := auth.intercept(request)
		if !done {
			response = p.respond(ctx, broker, request)
		}
		if response == nil {
			return
		}
		write(client, response)
	}
}

// respond forwards a request and returns the rewritten response. It returns nil to close the
// connection, as Kafka does after an unknown request.
func (p *Proxy) respond(ctx context.Context, broker net.Conn, request []byte) []byte {
	s := p.service.Load()
	key, version := int16(binary.BigEndian.Uint16(request)), int16(binary.BigEndian.Uint16(request[2:]))
	highest, offered := s.maxVersion(key)
	negotiates := key == kmsg.ApiVersions.Int16()
	switch {
	case !offered:
		return nil
	case negotiates && version > highest:
		rejection := kmsg.ApiVersionsResponse{ErrorCode: kerr.UnsupportedVersion.Code}
		rejection.ApiKeys = []kmsg.ApiVersionsResponseApiKey{{ApiKey: key, MaxVersion: highest}}
		return rejection.AppendTo(slices.Clone(request[4:8]))
	}
	write(broker, s.divertSchemasAlter(key, request))
	response := read(broker)
	if len(response) < 6 {
		return nil
	}
	resp, head := kmsg.ResponseForKey(key), 4
	resp.SetVersion(version)
	if resp.IsFlexible() && !negotiates {
		head++
	}
	if negotiates && response[5] != 0 || resp.ReadFrom(response[head:]) != nil {
		return response
	}
	p.redirect(resp)
	s.rewriteResponse(resp)
	if r, ok := resp.(*kmsg.FetchResponse); ok {
		p.fetched.Add(s.rewriteFetch(ctx, r))
	}
	if s.Edit != nil {
		s.Edit(resp)
	}
	return resp.AppendTo(slices.Clone(response[:head]))
}

// redirect advertises the proxy in place of the broker.
func (p *Proxy) redirect(resp kmsg.Response) {
	switch r := resp.(type) {
	case *kmsg.MetadataResponse:
		for i := range r.Brokers {
			r.Brokers[i].Host, r.Brokers[i].Port = host, p.port
		}
	case *kmsg.DescribeClusterResponse:
		for i := range r.Brokers {
			r.Brokers[i].Host, r.Brokers[i].Port = host, p.port
		}
	case *kmsg.FindCoordinatorResponse:
		r.Host, r.Port = host, p.port
		for i := range r.Coordinators {
			r.Coordinators[i].Host, r.Coordinators[i].Port = host, p.port
		}
	}
}

func read(c net.Conn) []byte {
	var size uint32
	if binary.Read(c, binary.BigEndian, &size) != nil || size > 1<<27 {
		return nil
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(c, frame); err != nil {
		return nil
	}
	return frame
}

func write(c net.Conn, frame []byte) {
	_, _ = c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...)) // the next read fails
}
