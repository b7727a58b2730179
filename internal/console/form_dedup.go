package console

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"github.com/karstlog/karst/internal/console/page"
)

const (
	maxSubmissions   = 4096
	maxRedirectBytes = 4096 // the longest redirect that a submission stores
)

// submissions deduplicates posted forms, so that a broker applies a form only once, however often
// the browser sends it. Every page has a serial number, which its forms send back. A request with
// the same input and the same number gets the outcome of the first request, and waits for it if
// necessary. Different input is a new submission, because users return to a form with the Back
// button and edit it.
//
// Only submissions that have begun a change are stored, and only the latest maxSubmissions. When
// one is evicted, the forms of all pages up to its serial number expire, so that it cannot be
// applied again. A restart expires all forms, because their tokens become invalid.
type submissions struct {
	mu          sync.Mutex
	issued      uint64 // the latest serial number
	expiredUpTo uint64 // the highest serial number that has expired
	known       map[submissionKey]*submission
	applied     []*submission // oldest first
}

type submissionKey [sha256.Size]byte

type submission struct {
	key    submissionKey
	serial uint64
	done   chan struct{}
	outcome
}

// outcome is the result of a submission: a redirect or an error. If it has neither, the submission
// did not begin a change.
type outcome struct {
	redirect string
	err      error
}

// errRepeated is the outcome of a successful submission whose response cannot be repeated.
var errRepeated = httpErrorf(http.StatusConflict, "This form was already submitted, and was not applied again.")

func (s *submissions) nextSerial() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.issued++
	return strconv.FormatUint(s.issued, 10)
}

// begin returns a new submission, which the caller must end. For a duplicate or expired form it
// returns nil, and the outcome with which to respond.
func (s *submissions) begin(ctx context.Context, key submissionKey, serial uint64) (*submission, outcome) {
	for {
		sub, first := s.acquire(key, serial)
		if sub == nil {
			return nil, outcome{err: errExpired}
		} else if first {
			return sub, outcome{}
		}
		select {
		case <-sub.done:
		case <-ctx.Done():
			return nil, outcome{err: errRepeated}
		}
		if sub.outcome != (outcome{}) {
			return nil, sub.outcome
		}
	}
}

// acquire returns the submission with the given key, and reports whether this call has created it.
// It returns nil for a form that has expired.
func (s *submissions) acquire(key submissionKey, serial uint64) (_ *submission, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub := s.known[key]; sub != nil || serial <= s.expiredUpTo || serial > s.issued {
		return sub, false
	}
	s.known[key] = &submission{key: key, serial: serial, done: make(chan struct{})}
	return s.known[key], true
}

func (s *submissions) end(sub *submission, o outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sub.outcome = o
	close(sub.done)
	if o == (outcome{}) {
		delete(s.known, sub.key)
		return
	}
	s.applied = append(s.applied, sub)
	if len(s.applied) > maxSubmissions {
		oldest := s.applied[0]
		s.applied[0], s.applied, s.expiredUpTo = nil, s.applied[1:], max(s.expiredUpTo, oldest.serial)
		delete(s.known, oldest.key)
	}
}

// beginSubmission reads the posted form, and decides whether it may be applied. If not, it sets
// v.redirect or v.cannotApply. The caller runs end when the page is complete.
func (v *request) beginSubmission() (end func(), _ error) {
	end = func() {}
	switch err := v.readAuthenticatedForm(); {
	case errors.Is(err, errExpired) && v.input("do") != "":
		v.cannotApply = err
		return end, nil
	case err != nil || v.input("serial") == "": // a program may post without loading a page
		return end, err
	}
	serial, _ := strconv.ParseUint(v.input("serial"), 10, 64) // 0 counts as expired
	sub, earlier := v.site.submissions.begin(v.ctx, v.submissionKey(), serial)
	if sub != nil {
		return func() { v.site.submissions.end(sub, v.outcome()) }, nil
	}
	v.cannotApply = earlier.err
	if earlier.redirect != "" {
		v.redirect = earlier.redirect + "&again=1"
	}
	return end, nil
}

func (v *request) submissionKey() submissionKey {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%q %q", v.principal, v.URL.RequestURI()) // a hash does not fail
	for _, name := range slices.Sorted(maps.Keys(v.r.PostForm)) {
		_, _ = fmt.Fprintf(h, "%q %d ", name, len(v.input(name)))
		_, _ = io.WriteString(h, v.input(name))
	}
	return submissionKey(h.Sum(nil))
}

func (v *request) outcome() outcome {
	switch {
	case !v.applying:
		return outcome{}
	case v.failure != nil: // the change may have taken effect nevertheless
		return outcome{err: httpError{statusOf(v.failure), page.Truncate(v.failure.Error(), 1000)}}
	case v.redirect == "" || len(v.redirect) > maxRedirectBytes:
		return outcome{err: errRepeated}
	}
	return outcome{redirect: v.redirect}
}

// detachFromClient returns a request that is not cancelled when the browser closes the connection,
// as it does on a second click. That would cancel a change halfway. The request is still cancelled
// when the server shuts down.
func detachFromClient(r *http.Request) (_ *http.Request, end func()) {
	server, _ := r.Context().Value(http.ServerContextKey).(*http.Server)
	if server == nil || server.BaseContext == nil {
		return r, func() {}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	stop := context.AfterFunc(server.BaseContext(nil), cancel)
	return r.WithContext(ctx), func() { stop(); cancel() }
}
