package preauth

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"
)

// HTTP authenticates each request separately. An HTTP connection therefore always counts as
// unauthenticated, except while an authenticated request is being served.

const (
	httpPort       = "http"
	maxHeaderBytes = 48 << 10 // a bearer token of 32 KiB, and cookies
	headerTimeout  = 10 * time.Second
	// requestTimeout includes reading the body. net/http clears the deadline once the body has been
	// read, so streaming responses can last longer.
	requestTimeout = 20 * time.Second
	idleTimeout    = 2 * time.Minute
)

// HTTP has a high memory cost per byte received: a header of four bytes becomes a map entry of a
// hundred bytes, and as much garbage while the map grows.
var (
	costHTTP  = MemoryCost{Base: 48 << 10, Free: 1 << 10, PerByte: 48}
	costHTTPS = MemoryCost{Base: 96 << 10, Free: 3 << 10, PerByte: 48}
)

// ConfigureHTTP sets the limits and hooks of an HTTP server, whose Handler must already be set. It
// returns the listener to serve. If secure is set, the caller must wrap that listener in TLS.
func (l *Limiter) ConfigureHTTP(server *http.Server, tcp net.Listener, secure bool) net.Listener {
	server.MaxHeaderBytes = maxHeaderBytes
	server.ReadHeaderTimeout, server.ReadTimeout, server.IdleTimeout = headerTimeout, requestTimeout, idleTimeout
	server.ConnContext = func(ctx context.Context, nc net.Conn) context.Context {
		c := unwrap(nc)
		return context.WithValue(NewContext(ctx, c.Slot), connKey{}, c)
	}
	server.ConnState = func(nc net.Conn, state http.ConnState) {
		switch state {
		case http.StateIdle:
			unwrap(nc).Slot.endRequest(true)
		case http.StateClosed, http.StateHijacked:
			unwrap(nc).Slot.endRequest(false)
		}
	}
	next := server.Handler
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		served := r
		if c, ok := r.Context().Value(connKey{}).(*Conn); ok {
			defer c.handling.Store(false)
			if r.ContentLength == 0 {
				c.markHandlerRunning()
			} else if r.Method == http.MethodPost {
				// The body is replaced in a copy of the request, because net/http checks the type
				// of the original request's body. With another type, it would wait for a body that
				// it has not asked the client to send.
				served = new(*r)
				served.Body = trackedBody{r.Body, c}
			}
		}
		next.ServeHTTP(w, served)
		r.MultipartForm = served.MultipartForm // net/http removes its temporary files
		if r.ContentLength != 0 {
			// Free the headers now. net/http keeps a request whose body has not arrived for half a
			// second, even after its connection was evicted.
			r.Header = nil
		}
	})
	ctx, cancel := context.WithCancel(context.Background())
	cost := costHTTP
	if secure {
		cost = costHTTPS
	}
	return &listener{tcp, cancel, func(nc net.Conn) (*Slot, error) { return l.Acquire(ctx, httpPort, nc, cost) }}
}

// AdmitRequest marks the HTTP request of ctx as authenticated, or as a long-running request that
// needs no authentication. Its connection is then protected from eviction, unless admitted requests
// alone would exceed the Limiter's limits.
func AdmitRequest(ctx context.Context) {
	s := FromContext(ctx)
	s.update(func() {
		size, all := s.limiter.size, &s.limiter.mu.admitted
		if all.slots < size.slots && all.bytes+s.bytes <= size.bytes {
			s.releaseLocked()
			s.admitted, all.slots, all.bytes = true, all.slots+1, all.bytes+s.bytes
		}
	})
}

// ExemptRequest is called after AdmitRequest for a request, such as a stream, that the caller
// counts against a limit of its own. Unless its header is large, the request then no longer counts
// toward the Limiter's limits.
func ExemptRequest(ctx context.Context) {
	s := FromContext(ctx)
	if s == nil {
		return
	}
	m := &s.limiter.mu
	m.Lock()
	defer m.Unlock()
	switch {
	case s.bytes > smallSlot:
	case s.admitted:
		s.releaseAdmittedLocked()
		s.exempt = true
	case s.acquired.Load():
		s.releaseLocked()
		s.exempt = true
	}
}

func (s *Slot) releaseAdmittedLocked() {
	all := &s.limiter.mu.admitted
	s.admitted, all.slots, all.bytes = false, all.slots-1, all.bytes-s.bytes
}

// ChargeRequestMemory charges the memory that is needed to respond to the HTTP request of ctx,
// unless the request is authenticated. It may wait for memory to become available.
func ChargeRequestMemory(ctx context.Context, bytes int) error {
	return FromContext(ctx).ChargeReceived(bytes / costHTTP.PerByte)
}

// endRequest resets the charge of the last HTTP request. The connection's timeout restarts only if
// that request was authenticated.
func (s *Slot) endRequest(keepAlive bool) {
	m := &s.limiter.mu
	m.Lock()
	defer m.Unlock()
	switch {
	case s.exempt:
		s.exempt = false
		if keepAlive {
			s.acquireLocked()
		}
	case s.admitted:
		s.releaseAdmittedLocked()
		if keepAlive {
			s.acquireLocked()
		}
	case s.acquired.Load():
		s.received = 0
		s.chargeLocked(s.cost.Base)
	}
}

// trackedBody wraps a request body. Once it is read to the end, the peer counts as waiting for the
// broker, for example for a password check.
type trackedBody struct {
	io.ReadCloser
	conn *Conn
}

func (f trackedBody) Read(b []byte) (int, error) {
	n, err := f.ReadCloser.Read(b)
	if n > 0 && errors.Is(err, io.EOF) {
		f.conn.markHandlerRunning()
	}
	return n, err
}

type connKey struct{}

// unwrap returns the Conn that the listener created, which may be wrapped in TLS.
func unwrap(nc net.Conn) *Conn {
	for {
		if c, ok := nc.(*Conn); ok {
			return c
		}
		nc = nc.(interface{ NetConn() net.Conn }).NetConn()
	}
}

type listener struct {
	net.Listener
	cancel  context.CancelFunc
	acquire func(net.Conn) (*Slot, error)
}

func (l *listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	slot, err := l.acquire(nc)
	if err != nil {
		return nil, net.ErrClosed
	}
	return &Conn{Conn: nc, Slot: slot}, nil
}

func (l *listener) Close() error {
	l.cancel()
	return l.Listener.Close()
}
