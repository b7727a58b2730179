package console

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

// A request ends with its login, as a connection of Kafka's protocol does, and by the same checks
// (protocol.Server.WatchSession). So a revocation is confirmed only after it has ended the requests in
// progress. From then on a request's context is cancelled, its body cannot be read, and its
// response cannot be written. Every route with a login runs in AuthInfo.serve. Checks in the handlers
// would have to follow each wait and precede each effect, and one of them would be forgotten.

// authEndedText does not say that nothing was done, because the broker cannot know that.
const authEndedText = "the credentials expired or were revoked during the request; a change that was in progress " +
	"may have taken effect"

// WatchFunc calls end once the login of a request has ended. The caller calls stop after the request,
// with the cause if the login has cut it short.
type WatchFunc func(r *http.Request, end func(cause error)) (stop func(cause error))

// authEndResponder answers a request whose login has ended.
type authEndResponder struct {
	// writeError writes the whole response.
	writeError func(w http.ResponseWriter, r *http.Request, status int, message string)
	// endStream writes the last entry of a response that has begun, if that is a stream, and
	// reports whether it did. It may be nil. Other responses are cut off.
	endStream func(w http.ResponseWriter, r *http.Request, status int, message string) bool
}

// serve runs a handler for as long as the login lasts.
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
	// The rest of a body must not be taken for the connection's next request.
	if !ended || control.Flush() != nil || s.interrupted {
		panic(http.ErrAbortHandler)
	}
}

// guardedWriter is the response writer of a request, and guards its body too.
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
	cause       error // why the login has ended; nil: it lasts
	reading     bool  // the body has not been read to its end
	interrupted bool  // it never will be
	begun       bool  // the status is written
	unflushed   bool  // the response may end in the middle of an entry
	finished    bool  // the handler has returned, and the connection may serve another request
}

// end also interrupts a read or a write that waits for the client.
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

// updateIfValid returns why the login has ended. While it lasts, step applies a change to the state.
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

// Read checks the login before it waits for the client, because the handler may have set a new
// deadline, and again afterwards.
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
