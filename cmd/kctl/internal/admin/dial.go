package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/protocol/rawconn"
)

const (
	// probeTimeout is how long a broker may take to respond to a probe.
	probeTimeout = 3 * time.Second
	// unresponsiveFor is how long a broker counts as unresponsive after a probe timed out.
	unresponsiveFor = 3 * time.Second
	// maxProbeResponse limits the size of a probe's response.
	maxProbeResponse = 1 << 20
)

// dialer probes each broker before the first connection. A suspended broker still accepts connections, so requests to it would wait for
// their timeout. A failed probe becomes a dial error, which makes the client try another broker.
type dialer struct {
	plain       net.Dialer
	tls         *tls.Config // nil: no TLS
	timeout     time.Duration
	rateLimited atomic.Bool // authentication was delayed by the broker's connection rate limit

	mu struct {
		sync.Mutex
		responsive   map[string]bool      // addresses that need no probe
		unresponsive map[string]time.Time // earliest next probe of each unresponsive address
	}
}

func newDialer(timeout time.Duration, c *tls.Config) *dialer {
	d := &dialer{plain: net.Dialer{Timeout: timeout}, tls: c, timeout: min(timeout, probeTimeout)}
	d.mu.responsive, d.mu.unresponsive = map[string]bool{}, map[string]time.Time{}
	return d
}

// skipProbeFor exempts addresses from the probe.
func (d *dialer) skipProbeFor(addrs ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, a := range addrs {
		d.mu.responsive[a] = true
	}
}

// dial opens a connection to a broker. It is the function that kgo.Dialer takes.
func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d.mu.Lock()
	known, silent := d.mu.responsive[addr], time.Now().Before(d.mu.unresponsive[addr])
	d.mu.Unlock()
	if silent {
		return nil, unresponsiveError(network, addr)
	}
	if !known {
		if err := d.probe(ctx, network, addr); err != nil {
			return nil, err
		}
	}
	return d.connect(ctx, network, addr)
}

func (d *dialer) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	if d.tls == nil {
		return d.plain.DialContext(ctx, network, addr)
	}
	secure := tls.Dialer{NetDialer: &d.plain, Config: clientauth.TLSConfigForBroker(d.tls, addr)}
	return secure.DialContext(ctx, network, addr)
}

var errUnresponsive = errors.New("the broker accepts connections but does not respond")

func unresponsiveError(network, addr string) error {
	return &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("%s: %w", addr, errUnresponsive)}
}

// probe sends ApiVersions on a separate connection, because a broker allows only one such request before authentication.
func (d *dialer) probe(parent context.Context, network, addr string) error {
	ctx, cancel := context.WithTimeout(parent, d.timeout)
	defer cancel()
	conn, err := d.connect(ctx, network, addr)
	if err == nil {
		defer conn.Close()
		stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) }) // unblocks pending I/O
		defer stop()
		err = sendAPIVersions(conn)
	}
	switch {
	case err == nil:
		d.skipProbeFor(addr)
		return nil
	case parent.Err() != nil:
		return parent.Err()
	case ctx.Err() != nil:
		d.mu.Lock()
		d.mu.unresponsive[addr] = time.Now().Add(unresponsiveFor)
		d.mu.Unlock()
		return unresponsiveError(network, addr)
	}
	return err
}

// sendAPIVersions sends an ApiVersions request and discards the response. Any response shows that
// the broker is running.
func sendAPIVersions(conn net.Conn) error {
	c := rawconn.Conn{Conn: conn, ClientID: "kctl"}
	if _, err := c.Write(c.AppendRequest(nil, kmsg.NewPtrApiVersionsRequest())); err != nil {
		return err
	}
	size, err := c.ReadSize()
	if err == nil {
		_, err = io.CopyN(io.Discard, conn, int64(min(size, maxProbeResponse)))
	}
	return err
}
