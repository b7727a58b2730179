package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vnet"
)

// A broker advertises a host name but listens on one IP address, and the name may resolve to
// several. net.Dialer tries each address of a family for two seconds, which is the whole handshake
// timeout. If the first address did not respond, the broker could therefore never be reached. So
// this file dials the addresses in overlapping attempts.
//
// The last attempt goes to the fallback address from Options.Locate. A pod that restarts gets a new
// address, and name servers return the old one for up to half a minute.

const (
	nextAddressDelay = 100 * time.Millisecond
	// lookupTimeout leaves time to dial the address from Options.Locate if no name server responds.
	lookupTimeout = time.Second
	// fallbackTimeout is how long the address from Options.Locate can delay the failure of a dial.
	fallbackTimeout = 300 * time.Millisecond
)

type dialFunc func(ctx context.Context, addr string) (net.Conn, error)

// dialTCP connects to the first address of HOST:PORT that accepts. It resolves the name each time.
func (l *Transport) dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil {
		return l.dialOne(ctx, addr)
	}
	located := l.locate(addr)
	hosts, err := resolve(ctx, host, located)
	if err != nil {
		return nil, err
	}
	var addrs []string
	for _, h := range hosts {
		addrs = append(addrs, net.JoinHostPort(h, port))
	}
	if located == "" || slices.Contains(hosts, located) {
		return dialFirst(ctx, addrs, l.dialOne)
	}
	fallback := net.JoinHostPort(located, port)
	return dialFirst(ctx, append(addrs, fallback), asFallback(fallback, l.dialOne))
}

func (l *Transport) locate(addr string) string {
	if l.o.Locate == nil {
		return ""
	}
	return l.o.Locate(addr)
}

// route holds the known addresses of a broker.
type route struct {
	addr    string // from Options.Addr
	located string // from Options.Locate
}

func (l *Transport) routeTo(id metadata.BrokerID) (route, bool) {
	addr, ok := l.o.Addr(id)
	return route{addr, l.locate(addr)}, ok
}

var errAddressChanged = errors.New("the broker has a new address")

// dialUnlessMoved is like dialTCP, but fails with errAddressChanged as soon as the broker's address
// changes. Otherwise, a dial to a machine that no longer exists would block until its timeout.
func (l *Transport) dialUnlessMoved(ctx context.Context, id metadata.BrokerID, r route) (net.Conn, error) {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		for timeutil.Sleep(ctx.Done(), nextAddressDelay) {
			if now, _ := l.routeTo(id); now != r {
				cancel(errAddressChanged)
			}
		}
	})
	c, err := l.dialTCP(ctx, r.addr)
	if err != nil && errors.Is(context.Cause(ctx), errAddressChanged) {
		return nil, errAddressChanged
	}
	return c, err
}

// asFallback wraps dial so that it hides how an attempt at the fallback address fails. The broker
// need not listen there, so neither a refused connection nor a timeout is evidence about its
// process.
func asFallback(fallback string, dial dialFunc) dialFunc {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		if addr != fallback {
			return dial(ctx, addr)
		}
		ctx, cancel := context.WithTimeout(ctx, fallbackTimeout)
		defer cancel()
		c, err := dial(ctx, addr)
		if err != nil {
			return nil, fmt.Errorf("cannot connect to the fallback address %s, which gossip reported", addr)
		}
		return c, nil
	}
}

func (l *Transport) dialOne(ctx context.Context, addr string) (net.Conn, error) {
	return vnet.OrRealNetwork(l.o.Net).DialContext(ctx, "tcp", addr)
}

// resolve returns a name's addresses, IPv4 first, as a listener chooses them. If the lookup fails,
// it returns located, unless that is empty.
func resolve(ctx context.Context, host, located string) ([]string, error) {
	if located != "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil && located != "" {
		return []string{located}, nil
	}
	var four, six []string
	for _, ip := range ips {
		if ip = ip.Unmap(); ip.Is4() {
			four = append(four, ip.String())
		} else {
			six = append(six, ip.String())
		}
	}
	return slices.Concat(four, six), err
}

// dialFirst starts one attempt after the other, without waiting for a slow one, and returns the
// first connection.
func dialFirst(ctx context.Context, addrs []string, dial dialFunc) (net.Conn, error) {
	attempts, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, errs := make([]net.Conn, len(addrs)), make([]error, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		failed := make(chan struct{})
		wg.Go(func() {
			if conns[i], errs[i] = dial(attempts, addr); errs[i] == nil {
				cancel()
			} else {
				close(failed)
			}
		})
		select {
		case <-failed:
		case <-time.After(nextAddressDelay):
		case <-attempts.Done():
		}
		if attempts.Err() != nil {
			break
		}
	}
	wg.Wait()
	if conns = slices.DeleteFunc(conns, func(c net.Conn) bool { return c == nil }); len(conns) > 0 {
		for _, surplus := range conns[1:] {
			_ = surplus.Close() // nothing was written
		}
		return conns[0], nil
	}
	// Report a timeout rather than a refused connection. The latter would count as evidence that
	// the process has exited, but it may be listening at the address that did not respond.
	for _, err := range errs {
		if slow, ok := errors.AsType[net.Error](err); ok && slow.Timeout() {
			return nil, err
		}
	}
	return nil, errors.Join(errs...)
}
