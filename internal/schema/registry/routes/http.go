package routes

import (
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/slowclient"
)

// ContentType is the media type of the API.
const ContentType = "application/vnd.schemaregistry.v1+json"

// ServeHTTP handles a request whose path is relative to the API's root. The request must not have
// passed through a ServeMux, which redirects paths with dots. The memory for the body is reserved
// from the pool.
func ServeHTTP(w http.ResponseWriter, r *http.Request, b Backend, bodies *memory.Pool) (sent Response) {
	c := Call{Method: r.Method, URI: r.URL.EscapedPath() + "?" + r.URL.RawQuery}
	if c.Method == http.MethodHead {
		c.Method = http.MethodGet
	}
	body := slowclient.BodyReader{Pool: bodies, MaxBytes: MaxBodyBytes, Copies: 1} // Backend.Reserve covers further copies
	defer body.Release()
	sent = serveBody(r.Context(), b, c, func() ([]byte, error) {
		text, err := body.Read(w, r)
		switch {
		case errors.Is(err, slowclient.ErrTooLarge):
			return nil, tooLarge()
		case errors.Is(err, slowclient.ErrNoMemory):
			return nil, state.NewBusyError()
		case err != nil:
			return nil, state.Errorf(state.CodeBadRequest, "The body could not be read: %v", err)
		}
		return text, nil
	})
	sent.Send(w, r)
	return sent
}

// Send writes the response to w.
func (a Response) Send(w http.ResponseWriter, r *http.Request) {
	contentType, accept := ContentType, r.Header.Get("Accept")
	if strings.Contains(accept, "application/json") && !strings.Contains(accept, ContentType) {
		contentType = "application/json"
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(a.Body)))
	w.Header().Set("X-Content-Type-Options", "nosniff") // a schema is user text, and must not be rendered as a page
	w.WriteHeader(a.Status)
	_, _ = w.Write(a.Body) // an error means that the client disconnected
}
