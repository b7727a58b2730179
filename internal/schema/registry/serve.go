package registry

import (
	"context"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/slowclient"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// Calls up to smallCallBytes need no memory reservation, so that large calls never hold up
	// ordinary ones. A connection has one call at a time.
	smallCallBytes = 128 << 10
	// httpTimeout limits how long a client may take to read a response.
	httpTimeout = 30 * time.Second
)

// ClientAPI returns the route for the client listeners. Its handler blocks the connection, like the
// handlers that change topics.
func (s *Service) ClientAPI() protocol.API {
	return kctlmsg.CallSchemaRegistry.API(func(c *protocol.Call, q kctlmsg.SchemaRegistryRequest) {
		u := s.newUserCall(*c.Identity(), q.Method, q.URI)
		defer u.reservation.Release()
		u.clientID = c.ClientID()
		u.isConsole = c.Conn().ClientName == "kctl" && c.Conn().ClientVersion == "console"
		c.ReleaseBody()
		c.ChargeMemory(len(q.Body))
		a := u.serve(c.Ctx(), q)
		if q.Method != http.MethodGet { // kctl and the console also look up schemas that need not exist
			u.countErrorResponse(c.Ctx(), a, c.ReceivedAt())
		}
		kctlmsg.CallSchemaRegistry.Reply(c, u.encode(a))
	})
}

// Serve handles a call for a user whom the caller has already authenticated.
func (s *Service) Serve(ctx context.Context, who protocol.Identity, q kctlmsg.SchemaRegistryRequest) kctlmsg.SchemaRegistryResponse {
	u := s.newUserCall(who, q.Method, q.URI)
	defer u.reservation.Release()
	return u.encode(u.serve(ctx, q))
}

func (u *userCall) encode(a routes.Response) kctlmsg.SchemaRegistryResponse {
	return kctlmsg.SchemaRegistryResponse{Status: a.Status, Body: a.Body, AllPatterns: u.EnforcesAllRegexPatterns()}
}

// EnforcesAllRegexPatterns reports whether JSON Schema patterns that need backtracking are
// enforced.
func (s *Service) EnforcesAllRegexPatterns() bool {
	layers := s.o.Layers()
	return layers.BrokerBool(config.ConfluentJSONKey)
}

// ServeHTTP is Serve for a request whose path begins at the API's root. See routes.ServeHTTP.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request, who protocol.Identity) {
	u := s.newUserCall(who, r.Method, r.URL.EscapedPath())
	defer u.reservation.Release()
	// The error is dropped, because not every ResponseWriter supports deadlines.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(2*leaderTimeout + httpTimeout))
	if u.path == kctlmsg.RegistryTopicPath {
		u.serve(r.Context(), kctlmsg.SchemaRegistryRequest{Method: r.Method, URI: "?" + r.URL.RawQuery}).Send(w, r)
		return
	}
	began := time.Now()
	u.countErrorResponse(r.Context(), routes.ServeHTTP(slowClientWriter{w, r, s.o.Memory}, r, u, s.o.Memory.HTTP.Bodies), began)
}

func (s *Service) newUserCall(who protocol.Identity, method, uri string) *userCall {
	s.calls.Add(1)
	uri, _, _ = strings.Cut(uri, "?")
	return &userCall{Service: s, who: who, revokedAt: s.o.RevokedAt(who.Principal), method: method, path: uri}
}

func (u *userCall) serve(ctx context.Context, q kctlmsg.SchemaRegistryRequest) routes.Response {
	if u.path != kctlmsg.RegistryTopicPath {
		return routes.Serve(ctx, u, routes.Call(q))
	}
	t, err := u.serveOwnership(ctx, q.URI)
	if err != nil {
		return routes.ErrorResponse(err)
	}
	return routes.Response{Status: http.StatusOK, Body: state.EncodeJSON(t)}
}

// Reserve implements routes.Backend. It makes a large call wait for its share of the memory budget,
// and reserves only once for each call.
func (u *userCall) Reserve(ctx context.Context, bytes int) (err error) {
	if u.reserved || bytes <= smallCallBytes {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	if u.reservation, err = u.o.Memory.Schemas.Calls.Reserve(ctx, bytes); err != nil {
		return state.NewBusyError()
	}
	u.reserved = true
	return nil
}

// responseBytes estimates the memory needed for the response to a list call. It returns 0 for other
// calls.
func (u *userCall) responseBytes(s *state.State) int {
	switch path.Base(u.path) {
	case "schemas":
		return 2 * s.StoredBytes()
	case "subjects", "contexts":
		return 128 * s.Counts().Subjects
	}
	return 0
}

// slowClientWriter is a response writer that disconnects a client which stops reading while other
// calls wait for the memory that it holds.
type slowClientWriter struct {
	http.ResponseWriter
	request *http.Request
	memory  *memory.Budget
}

func (a slowClientWriter) Write(p []byte) (int, error) {
	return len(p), slowclient.WriteAndFlush(a.request.Context(), a.ResponseWriter, p, a.memory.HTTP.Bodies, a.memory.Schemas.Calls)
}

// Unwrap lets http.NewResponseController set deadlines.
func (a slowClientWriter) Unwrap() http.ResponseWriter { return a.ResponseWriter }
