package registry

import (
	"context"
	"io"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/memory"
	"github.com/karstlog/karst/internal/stall"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/schema/registry/routes"
	"github.com/karstlog/karst/schema/registry/state"
)

const (
	// Calls up to smallBodyBytes and smallCallBytes need no memory reservation, so that large calls
	// never hold up ordinary ones. A connection has one call at a time.
	smallBodyBytes = 4 << 10
	smallCallBytes = 128 << 10
	// parseRatio is about what parsing and comparing allocate for each byte of a schema.
	parseRatio = 32
	// httpTimeout ends a response that the client does not read.
	httpTimeout = 30 * time.Second
)

// API returns the route for the client listeners. Its handler blocks the connection, like the
// handlers that change topics.
func (s *Service) API() protocol.API {
	return private.Schemas.Route(func(c *protocol.Call, q private.SchemaCall) {
		u := s.newUser(*c.Identity(), q.Method, q.URI, len(q.Body))
		defer u.reservation.Release()
		u.clientID = c.ClientID()
		c.ReleaseBody()
		c.Hold(len(q.Body))
		private.Schemas.Reply(c, u.serve(c.Ctx(), q))
	})
}

// Serve answers a call for a user who has logged in elsewhere.
func (s *Service) Serve(ctx context.Context, who protocol.Identity, q private.SchemaCall) private.SchemaAnswer {
	u := s.newUser(who, q.Method, q.URI, len(q.Body))
	defer u.reservation.Release()
	return u.serve(ctx, q)
}

// ServeHTTP is Serve for a request whose path begins at the API's root. See routes.ServeHTTP.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request, who protocol.Identity) {
	size := int(min(r.ContentLength, routes.MaxBodyBytes))
	if size < 0 {
		size = routes.MaxBodyBytes
	}
	u := s.newUser(who, r.Method, r.URL.EscapedPath(), size)
	defer u.reservation.Release()
	// The error is dropped, because not every ResponseWriter supports deadlines.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(2*leaderTimeout + httpTimeout))
	if u.path == private.RegistryTopicPath {
		routes.Answer(u.serve(r.Context(), private.SchemaCall{Method: r.Method, URI: "?" + r.URL.RawQuery})).Send(w, r)
		return
	}
	if size > smallBodyBytes {
		ctx, cancel := context.WithTimeout(r.Context(), leaderTimeout)
		body, err := s.o.Memory.HTTP.Bodies.Wait(ctx, size)
		cancel()
		if err != nil {
			routes.Refusal(errNoMemory()).Send(w, r)
			return
		}
		defer body.Release()
		dog := stall.Watch(r.Context(), http.NewResponseController(w).SetReadDeadline, s.o.Memory.HTTP.Bodies)
		defer dog.Stop()
		r.Body, u.bodyBytes = countedBody{r.Body, u, &body, dog}, 0
	}
	routes.ServeHTTP(watchedAnswer{w, r, s.o.Memory}, r, u)
}

func (s *Service) newUser(who protocol.Identity, method, uri string, bodyBytes int) *userCall {
	s.calls.Add(1)
	uri, _, _ = strings.Cut(uri, "?")
	return &userCall{Service: s, who: who, method: method, path: uri, bodyBytes: bodyBytes}
}

func (u *userCall) serve(ctx context.Context, q private.SchemaCall) private.SchemaAnswer {
	if u.path != private.RegistryTopicPath {
		return private.SchemaAnswer(routes.Serve(ctx, u, routes.Call(q)))
	}
	t, err := u.serveOwnership(ctx, q.URI)
	if err != nil {
		return private.SchemaAnswer(routes.Refusal(err))
	}
	return private.SchemaAnswer{Status: http.StatusOK, Body: state.JSON(t)}
}

// reserveMemory makes a large call wait for its share of the memory budget. It reserves only once
// for each call.
func (u *userCall) reserveMemory(ctx context.Context, s *state.State) (err error) {
	need := parseRatio * u.bodyBytes
	switch path.Base(u.path) {
	case "schemas":
		need += 2 * storedBytes(s)
	case "subjects", "contexts":
		need += 128 * s.Counts().Subjects
	}
	if u.reserved || need <= smallCallBytes {
		return nil
	}
	if u.reservation, err = u.o.Memory.Schemas.Calls.Wait(ctx, need); err != nil {
		return errNoMemory()
	}
	u.reserved = true
	return nil
}

// storedBytes is about the memory that a state takes.
func storedBytes(s *state.State) int {
	const perVersion = 1 << 10
	c := s.Counts()
	return c.Bytes + perVersion*c.Versions
}

func errNoMemory() error {
	return state.Errorf(state.CodeNoLeader, "The registry is busy with other large requests: try again")
}

// countedBody is a request body that holds reserved memory. If the request had no Content-Length,
// the size is known only at the body's end.
type countedBody struct {
	io.ReadCloser
	user        *userCall
	reservation *memory.Claim
	dog         *stall.Watchdog
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.user.bodyBytes += n
	b.dog.Moved(n)
	if err != nil {
		b.dog.Stop()
		b.reservation.Shrink(b.user.bodyBytes)
	}
	return n, err
}

// watchedAnswer is a response writer that disconnects a client which does not read while other
// calls wait for its memory.
type watchedAnswer struct {
	http.ResponseWriter
	request *http.Request
	memory  *memory.Budget
}

func (a watchedAnswer) Write(p []byte) (int, error) {
	return len(p), stall.Send(a.request.Context(), a.ResponseWriter, p, a.memory.HTTP.Bodies, a.memory.Schemas.Calls)
}
