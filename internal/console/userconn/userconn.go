// Package userconn connects the Kafka clients of the console and the HTTP API to any broker, as the
// authenticated HTTP user. Their requests then pass the same authorizer, audit log, quotas and
// validation as those of other clients.
//
// A Relay reaches the local broker through a pipe, and the others through the cluster port, where
// brokers trust each other. A stream starts with a two-byte length and a JSON header that names the
// user. Kafka's protocol follows.
//
// The header also has the time of the user's last revocation, as the opening broker knows it. The
// serving broker closes the stream when it applies a later revocation, as it does with its other
// connections, so a request that is still in flight has no effect once the revocation is confirmed.
// A caller that changes something must check its user's credentials after Client or Dial has
// returned. That check then covers every revocation up to the one in the header, and the serving
// broker covers the later ones.
package userconn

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

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/protocol"
)

const (
	seed          = "local.invalid:1" // stands for this broker and is never resolved
	headerTimeout = 5 * time.Second
)

// ClientID is the console's client id.
const ClientID = "karst-console"

// Options names the parts of a broker that the relay uses.
type Options struct {
	ID     metadata.BrokerID
	Server *protocol.Server
	Link   *transport.Transport // nil on a single broker
	Image  func() *metadata.Image
	// RevokedAt returns the time of a principal's last revocation in the newest metadata.
	RevokedAt func(principal string) int64
}

// Relay opens streams to brokers on behalf of users, and serves the streams that are opened to this
// broker.
type Relay struct {
	o       Options
	streams chan net.Conn
}

type header struct {
	Principal string     `json:"principal"`
	Host      netip.Addr `json:"host"`
	Listener  string     `json:"listener"`
	Groups    []string   `json:"groups,omitempty"`
	// RevokedAt is the principal's last revocation that the opening broker knows.
	RevokedAt int64 `json:"revoked_at"`
}

// New returns a relay. It serves no streams before Run is called.
func New(o Options) *Relay { return &Relay{o, make(chan net.Conn)} }

// Run serves streams until ctx ends.
func (r *Relay) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if r.o.Link != nil {
		l := r.o.Link.Listener(transport.ConsoleStream)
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
	who := protocol.Identity{Principal: h.Principal, Groups: h.Groups, Host: h.Host, Listener: "http"}
	r.o.Server.ServeRelayedConn(ctx, stream{c, h.Host}, h.Listener, who, r.revocationCheck(h))
}

var errRevoked = errors.New("the principal was revoked")

// revocationCheck returns a function that fails once the stream's principal is revoked. This
// broker's metadata may be behind that of the opening broker, so only a revocation later than the
// header's counts.
func (r *Relay) revocationCheck(h header) protocol.RevocationCheck {
	return func() error {
		if r.o.RevokedAt(h.Principal) > h.RevokedAt {
			return errRevoked
		}
		return nil
	}
}

// stream is a relayed connection whose remote address is that of the user's browser.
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

// Client returns a Kafka client whose requests have the permissions of a user. The caller closes
// it.
func (r *Relay) Client(who protocol.Identity, more ...kgo.Opt) (*kgo.Client, error) {
	h := r.headerOf(who)
	if _, err := h.encode(); err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr == seed {
			return r.open(ctx, r.o.ID, h)
		}
		b := r.brokerByAddr(h.Listener)[addr]
		if b == nil {
			return nil, fmt.Errorf("no broker advertises %s", addr)
		}
		return r.open(ctx, b.ID, h)
	}
	// The caller's options come second, so they can replace the seed broker and the client id.
	opts := append([]kgo.Opt{kgo.SeedBrokers(seed), kgo.ClientID(ClientID)}, more...)
	return kgo.NewClient(append(opts,
		kgo.Dialer(dial), kgo.DisableClientMetrics(), kgo.RequestRetries(3),
		kgo.SoftwareNameAndVersion("kctl", "console"), kgo.MaxVersions(nil), // allows kctl's own request types
	)...)
}

// Dial opens one connection that speaks Kafka's protocol to a broker, as a user.
func (r *Relay) Dial(ctx context.Context, who protocol.Identity, to metadata.BrokerID) (net.Conn, error) {
	return r.open(ctx, to, r.headerOf(who))
}

func (r *Relay) headerOf(who protocol.Identity) header {
	return header{
		Principal: who.Principal, Groups: who.Groups, Host: who.Host, Listener: r.bestListener(),
		RevokedAt: r.o.RevokedAt(who.Principal),
	}
}

func (h header) encode() ([]byte, error) {
	text, err := json.Marshal(h)
	if err != nil || len(text) > math.MaxUint16 || !utf8.ValidString(h.Principal) { // JSON would change the name
		return nil, errors.New("the user name or group names are too long or are not valid UTF-8")
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(text))), text...), nil
}

// bestListener returns the local listener on which the brokers advertise the most distinct
// addresses.
func (r *Relay) bestListener() (name string) {
	if self, ok := r.o.Image().Broker(r.o.ID); ok {
		most := 0
		for _, e := range self.Endpoints {
			if n := len(r.brokerByAddr(e.Name)); n > most {
				name, most = e.Name, n
			}
		}
	}
	return name
}

func (r *Relay) brokerByAddr(listener string) map[string]*metadata.Broker {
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

func (r *Relay) open(ctx context.Context, to metadata.BrokerID, h header) (net.Conn, error) {
	text, err := h.encode()
	if err != nil {
		return nil, err
	}
	c, err := r.dial(ctx, to)
	if err != nil {
		return nil, err
	}
	if _, err := c.Write(text); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (r *Relay) dial(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
	switch b, known := r.o.Image().Broker(to); {
	case to == r.o.ID:
		near, far := net.Pipe()
		select {
		case r.streams <- far:
			return near, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	case !known || r.o.Link == nil:
		return nil, fmt.Errorf("broker %d does not exist", to)
	default:
		c, _, err := r.o.Link.DialAddr(ctx, b.ClusterAddr, transport.ConsoleStream)
		return c, err
	}
}
