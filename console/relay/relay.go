// Package relay connects the console's Kafka client to any broker as the user who is logged in. The requests then pass the
// same authorizer, audit log, quotas and validation as those of other clients.
//
// The local broker is reached through a pipe and the others through the cluster port, where brokers trust each other. A
// stream starts with a two-byte length and a JSON header that names the user. Kafka's protocol follows.
package relay

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/link"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
)

const (
	seed          = "local.invalid:1" // stands for this broker and is never resolved
	headerTimeout = 5 * time.Second
)

// Options names the parts of a broker that the relay uses.
type Options struct {
	ID      metadata.BrokerID
	Server  *protocol.Server
	Link    *link.Link // nil: the broker is alone
	Image   func() *metadata.Image
	Support func() metadata.Support
}

// Relay opens and serves streams.
type Relay struct {
	o       Options
	streams chan net.Conn
}

type header struct {
	Principal string     `json:"principal"`
	Host      netip.Addr `json:"host"`
	Listener  string     `json:"listener"`
}

// New starts nothing.
func New(o Options) *Relay { return &Relay{o, make(chan net.Conn)} }

// Run serves streams until ctx ends.
func (r *Relay) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if r.o.Link != nil {
		l := r.o.Link.Listener(link.Console)
		defer l.Close()
		wg.Go(func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				wg.Go(func() { r.serve(ctx, c) })
			}
		})
	}
	for {
		select {
		case c := <-r.streams:
			wg.Go(func() { r.serve(ctx, c) })
		case <-ctx.Done():
			return nil
		}
	}
}

func (r *Relay) serve(ctx context.Context, c net.Conn) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(headerTimeout))
	var size uint16
	if binary.Read(c, binary.BigEndian, &size) != nil {
		return
	}
	var h header
	text := make([]byte, size)
	if _, err := io.ReadFull(c, text); err != nil || json.Unmarshal(text, &h) != nil {
		return
	}
	_ = c.SetDeadline(time.Time{})
	r.o.Server.ServeAs(ctx, stream{c, h.Host}, h.Listener, protocol.Identity{Principal: h.Principal, Host: h.Host, Listener: "http"})
}

// stream reports the browser as its peer.
type stream struct {
	net.Conn
	host netip.Addr
}

func (s stream) RemoteAddr() net.Addr { return &net.TCPAddr{IP: s.host.AsSlice()} }

// Write skips empty writes, which block on a pipe.
func (s stream) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	return s.Conn.Write(p)
}

// Client returns a client that acts as a principal. The caller closes it.
func (r *Relay) Client(principal string, host netip.Addr, more ...kgo.Opt) (*kgo.Client, error) {
	listener := r.widestListener()
	text, err := json.Marshal(header{principal, host, listener})
	if err != nil || len(text) > math.MaxUint16 || !utf8.ValidString(principal) { // JSON would turn it into another name
		return nil, errors.New("the user's name is too long or not UTF-8")
	}
	text = append(binary.BigEndian.AppendUint16(nil, uint16(len(text))), text...)
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		c, err := r.dial(ctx, listener, addr)
		if err != nil {
			return nil, err
		}
		if _, err := c.Write(text); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		return c, nil
	}
	opts := append([]kgo.Opt{kgo.SeedBrokers(seed)}, more...) // more may name an advertised address instead
	return kgo.NewClient(append(opts,
		kgo.Dialer(dial), kgo.ClientID("karst-console"), kgo.DisableClientMetrics(), kgo.RequestRetries(3),
		kgo.SoftwareNameAndVersion("kctl", "console"), kgo.MaxVersions(nil), // for the private requests
	)...)
}

// widestListener returns the local listener whose advertised addresses tell the most brokers apart.
func (r *Relay) widestListener() (name string) {
	if self, ok := r.o.Image().Broker(r.o.ID); ok {
		most := 0
		for _, e := range self.Endpoints {
			if n := len(r.byAddr(e.Name)); n > most {
				name, most = e.Name, n
			}
		}
	}
	return name
}

func (r *Relay) byAddr(listener string) map[string]*metadata.Broker {
	all := map[string]*metadata.Broker{}
	for _, b := range r.o.Image().Brokers() {
		for _, e := range b.Endpoints {
			if addr := net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))); e.Name == listener && (all[addr] == nil || !b.Fenced) {
				all[addr] = b
			}
		}
	}
	return all
}

func (r *Relay) dial(ctx context.Context, listener, addr string) (net.Conn, error) {
	switch b := r.byAddr(listener)[addr]; {
	case addr == seed || b != nil && b.ID == r.o.ID:
		near, far := net.Pipe()
		select {
		case r.streams <- far:
			return near, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	case b == nil || r.o.Link == nil:
		return nil, fmt.Errorf("no broker advertises %s", addr)
	case r.o.Support()[b.ID] == metadata.FirstLevel:
		// Reported as a failed dial, so that the client tries another broker where any will do.
		return nil, &net.OpError{Op: "dial", Err: fmt.Errorf("broker %d runs a release without the console: upgrade it", b.ID)}
	default:
		c, _, err := r.o.Link.DialAddr(ctx, b.ClusterAddr, link.Console)
		return c, err
	}
}
