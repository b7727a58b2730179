package routes

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/karstlog/karst/schema/registry/state"
)

// ContentType is the media type of the API.
const ContentType = "application/vnd.schemaregistry.v1+json"

// ServeHTTP answers a request whose path begins at the API's root. It must not have passed a
// ServeMux, which redirects paths with dots.
func ServeHTTP(w http.ResponseWriter, r *http.Request, b Backend) {
	c := Call{Method: r.Method, URI: r.URL.EscapedPath() + "?" + r.URL.RawQuery}
	if c.Method == http.MethodHead {
		c.Method = http.MethodGet
	}
	var err error
	c.Body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, MaxBodyBytes))
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		Refusal(tooLarge()).Send(w, r)
	} else if err != nil {
		Refusal(state.Errorf(state.CodeBadRequest, "The body could not be read: %v", err)).Send(w, r)
	} else {
		Serve(r.Context(), b, c).Send(w, r)
	}
}

// Send writes the answer to a request.
func (a Answer) Send(w http.ResponseWriter, r *http.Request) {
	contentType, accept := ContentType, r.Header.Get("Accept")
	if strings.Contains(accept, "application/json") && !strings.Contains(accept, ContentType) {
		contentType = "application/json"
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(a.Body)))
	w.Header().Set("X-Content-Type-Options", "nosniff") // a schema is user text, and must not be rendered as a page
	w.WriteHeader(a.Status)
	_, _ = w.Write(a.Body) // the client has gone
}
