package console

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

// An HTTP request is aborted when its credentials expire or are revoked, like a Kafka connection
// and by the same checks (protocol.Server.WatchForRevocation). A revocation is therefore confirmed
// only after it has aborted the requests in progress. From then on a request's context is
// cancelled, its body cannot be read, and its response cannot be written. Every authenticated route
// runs in AuthInfo.serve. Checks in the handlers would have to follow every wait and precede every
// side effect, and one of them would be missed.

// authEndedText does not state that the request had no effect, because the broker cannot know that.
const authEndedText = "the credentials expired or were revoked during the request; a change that was in progress " +
	"may have taken effect"

// RevocationWatchFunc calls end when the credentials of a request expire or are revoked. The caller
// calls stop after the request, and passes the cause if the request was aborted for that reason.
type RevocationWatchFunc func(r *http.Request, end func(cause error)) (stop func(cause error))

// authEndResponder responds to a request whose credentials became invalid while it was being
// served.
type authEndResponder struct {
	// writeError writes a complete error response.
	writeError func(w http.ResponseWriter, r *http.Request, status int, message string)
	// endStream writes the last entry of a streaming response that has already begun, and reports
	// whether it did. It may be nil. Other responses that have begun are aborted.
	endStream func(w http.ResponseWriter, r *http.Request, status int, message string) bool
}

// serve runs a handler, and aborts it if the credentials expire or are revoked.
func (l AuthInfo) serve(w http.ResponseWriter, r *http.Request, handle http.HandlerFunc, e authEndResponder) {
	if l.Watch == nil {
		handle(w, r)
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	x := &guardedWriter{ResponseWriter: w, revoked: l.Revoked, cancel: cancel, body: r.Body}
	x.mu.reading = r.ContentLength != 0
	watched := r.WithContext(ctx)
	watched.Body = guardedBody{x}
	stop := l.Watch(r, x.end)
	defer func() { stop(x.finish().cause) }()
	handle(x, watched)
	if state := x.finish(); state.cause != nil {
		e.respond(w, r, state)
	}
}

func (e authEndResponder) respond(w http.ResponseWriter, r *http.Request, s guardState) {
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(partTimeout)) // the write reports a closed connection
	if !s.begun {
		for _, name := range []string{"Content-Type", "Content-Length", "Content-Encoding", "Content-Disposition"} {
			w.Header().Del(name)
		}
		w.Header().Set("Connection", "close")
		e.writeError(w, r, http.StatusUnauthorized, authEndedText)
		return
	}
	ended := !s.unflushed && e.endStream != nil && e.endStream(w, r, http.StatusUnauthorized, authEndedText)
	// The unread rest of a body must not be mistaken for the connection's next request.
	if !ended || control.Flush() != nil || s.interrupted {
		panic(http.ErrAbortHandler)
	}
}

// guardedWriter is a response writer that fails once the request's credentials are invalid. It
// guards the request's body in the same way.
type guardedWriter struct {
	http.ResponseWriter
	body    io.ReadCloser
	revoked func() error
	cancel  context.CancelFunc

	mu struct {
		sync.Mutex
		guardState
	}
}

type guardState struct {
	cause       error // why the credentials are invalid; nil if valid
	reading     bool  // the request body has not been read to the end
	interrupted bool  // the request was aborted while reading was true
	begun       bool  // the status is written
	unflushed   bool  // the response may end in the middle of an entry
	finished    bool  // the handler has returned, and the connection may serve another request
}

// end aborts the request, and interrupts a read or a write that is waiting for the client.
func (x *guardedWriter) end(cause error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.cause != nil || x.mu.finished {
		return
	}
	x.mu.cause, x.mu.interrupted = cause, x.mu.reading
	x.cancel()
	control := http.NewResponseController(x.ResponseWriter)
	_ = control.SetWriteDeadline(time.Now()) // a closed connection has ended the transfer too
	if x.mu.reading {
		_ = control.SetReadDeadline(time.Now())
	}
}

func (x *guardedWriter) finish() guardState {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.finished = true
	return x.mu.guardState
}

// updateIfValid applies a change to the state if the credentials are still valid. Otherwise it
// returns the reason why they are not.
func (x *guardedWriter) updateIfValid(change func(*guardState)) error {
	if cause := x.revoked(); cause != nil {
		x.end(cause)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.cause == nil {
		change(&x.mu.guardState)
	}
	return x.mu.cause
}

func (x *guardedWriter) WriteHeader(status int) {
	if x.updateIfValid(func(s *guardState) { s.begun = true }) == nil {
		x.ResponseWriter.WriteHeader(status)
	}
}

func (x *guardedWriter) Write(p []byte) (int, error) {
	if err := x.updateIfValid(func(s *guardState) { s.begun, s.unflushed = true, true }); err != nil {
		return 0, err
	}
	return x.ResponseWriter.Write(p)
}

// FlushError is for http.NewResponseController.
func (x *guardedWriter) FlushError() error {
	if err := x.updateIfValid(func(s *guardState) { s.begun, s.unflushed = true, false }); err != nil {
		return err
	}
	return http.NewResponseController(x.ResponseWriter).Flush()
}

// Unwrap lets http.NewResponseController set deadlines.
func (x *guardedWriter) Unwrap() http.ResponseWriter { return x.ResponseWriter }

type guardedBody struct{ x *guardedWriter }

// Read checks the credentials before it waits for the client, because the handler may have set a
// new deadline, and again afterwards.
func (b guardedBody) Read(p []byte) (int, error) {
	if cause := b.x.updateIfValid(func(*guardState) {}); cause != nil {
		return 0, cause
	}
	n, err := b.x.body.Read(p)
	if cause := b.x.updateIfValid(func(s *guardState) { s.reading = !errors.Is(err, io.EOF) }); cause != nil {
		return 0, cause
	}
	return n, err
}

func (b guardedBody) Close() error { return b.x.body.Close() }
