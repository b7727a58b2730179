package rest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
)

// apiError is an error with the HTTP status and the error codes that the client receives.
type apiError struct {
	status     int
	kafka      *kerr.Error // nil: the default for the status
	code       int         // the REST Proxy's error_code; 0: the default for the status
	text       string
	retryAfter time.Duration
}

func (r *apiError) Error() string { return r.text }

// temporary reports whether the same request may succeed later.
func (r *apiError) temporary() bool {
	return r.status == http.StatusServiceUnavailable || r.status == http.StatusGatewayTimeout
}

func apiErrorf(status int, format string, args ...any) *apiError {
	return &apiError{status: status, text: fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) error {
	return apiErrorf(http.StatusBadRequest, format, args...)
}

var errStopping = &apiError{status: http.StatusServiceUnavailable, text: "the broker is stopping"}

// unreachable is the failure of a connection to a broker.
type unreachable struct{ error }

// retriable reports whether an error may resolve without intervention, as during a leader change.
func retriable(err error) bool {
	_, lost := errors.AsType[unreachable](err)
	k, coded := errors.AsType[*kerr.Error](err)
	return lost || coded && k.Retriable && k != kerr.UnknownTopicOrPartition
}

// classify converts any error into an apiError with an HTTP status.
func classify(err error) *apiError {
	if r, ok := errors.AsType[*apiError](err); ok {
		own := *r
		own.text = err.Error()
		return &own
	}
	r := &apiError{status: http.StatusServiceUnavailable, text: err.Error()}
	r.kafka, _ = errors.AsType[*kerr.Error](err)
	if b, ok := err.(*operr.BrokerError); ok {
		r.text = b.Message
	}
	switch kind := kindOf(err); {
	case operr.IsDenied(err):
		r.status = http.StatusForbidden
	case kind == operr.KindInvalid:
		r.status = http.StatusBadRequest
	case kind == operr.KindNotFound:
		r.status = http.StatusNotFound
	case errors.Is(err, context.Canceled): // or the client is gone, and reads nothing
		return errStopping
	case r.kafka != nil:
		r.status = statusOf(r.kafka)
	}
	return r
}

func kindOf(err error) operr.Kind {
	for f, ok := errors.AsType[*operr.Error](err); ok; f, ok = errors.AsType[*operr.Error](f.Err) {
		if f.Kind != 0 {
			return f.Kind
		}
	}
	return 0
}

func statusOf(k *kerr.Error) int {
	switch k {
	case kerr.InvalidRequest, kerr.InvalidGroupID, kerr.GroupIDNotFound: // a group of another type
		return http.StatusBadRequest
	case kerr.UnknownTopicOrPartition:
		return http.StatusNotFound
	case kerr.OffsetOutOfRange, kerr.InconsistentTopicID:
		return http.StatusGone
	case kerr.MessageTooLarge, kerr.RecordListTooLarge:
		return http.StatusRequestEntityTooLarge
	case kerr.InvalidRecord, kerr.InvalidTimestamp, kerr.InvalidTopicException, kerr.PolicyViolation:
		return http.StatusUnprocessableEntity
	}
	return http.StatusServiceUnavailable
}

// name is the Kafka error that /v1 reports.
func (r *apiError) name() string {
	usual := map[int]*kerr.Error{
		http.StatusUnauthorized:          kerr.SaslAuthenticationFailed,
		http.StatusForbidden:             kerr.ClusterAuthorizationFailed,
		http.StatusNotFound:              kerr.ResourceNotFound,
		http.StatusConflict:              kerr.NonEmptyGroup,
		http.StatusRequestEntityTooLarge: kerr.MessageTooLarge,
		http.StatusUnprocessableEntity:   kerr.InvalidRecord,
		http.StatusTooManyRequests:       kerr.ThrottlingQuotaExceeded,
		http.StatusServiceUnavailable:    kerr.BrokerNotAvailable,
		http.StatusGatewayTimeout:        kerr.RequestTimedOut,
	}
	return cmp.Or(r.kafka, usual[r.status], kerr.InvalidRequest).Message
}

// The REST Proxy's error codes. Their first three digits are its status.
const (
	codeUnauthenticated = 40101
	codeDenied          = 40301
	codeNoTopic         = 40401
	codeNoPartition     = 40402
	codeNoKeySchema     = 42201
	codeNoValueSchema   = 42202
	codeNotEncoded      = 42203
	codeBadSchema       = 42205
	codeNotWritten      = 50002
	codeRetry           = 50003
)

func (r *apiError) proxyCode() int {
	switch {
	case r.code != 0:
		return r.code
	case r.status == http.StatusUnauthorized:
		return codeUnauthenticated
	case r.status == http.StatusForbidden:
		return codeDenied
	case r.kafka == kerr.UnknownTopicOrPartition:
		return codeNoTopic
	}
	return r.status
}

type v1Error struct {
	Error   string `json:"error"`
	Message string `json:"message"`
}

type proxyError struct {
	Code    int    `json:"error_code"`
	Message string `json:"message"`
}

func (r *apiError) v1() v1Error       { return v1Error{r.name(), r.text} }
func (r *apiError) proxy() proxyError { return proxyError{r.proxyCode(), r.text} }

// WriteError responds to a request that is rejected before it reaches Serve, in the error format of
// its API.
func WriteError(w http.ResponseWriter, r *http.Request, status int, message string) {
	fail(w, r, &apiError{status: status, text: message})
}

// EndStreamWithError adds an error to a response that Serve has begun, if that is a stream, and
// reports whether it did.
func EndStreamWithError(w http.ResponseWriter, r *http.Request, status int, message string) bool {
	var last []byte
	e := &apiError{status: status, text: message}
	switch {
	case w.Header().Get("Content-Type") == eventStream:
		last = errorEvent(e)
	case r.Method == http.MethodPost && strings.HasPrefix(strings.TrimPrefix(r.URL.Path, "/kafka"), "/v3/"):
		last = failureV3(e)
	}
	_, err := w.Write(last)
	return last != nil && err == nil
}

func fail(w http.ResponseWriter, r *http.Request, err error) {
	e := classify(err)
	// After any other status than 200, a browser does not reconnect its stream.
	if (e.status == http.StatusServiceUnavailable || e.status == http.StatusTooManyRequests) &&
		wantsEvents(r) && r.Header.Get(lastEventID) != "" {
		w.Header().Set("Content-Type", eventStream)
		_, _ = fmt.Fprintf(w, "retry: %d\n: %q\n\n", max(e.retryAfter, time.Second).Milliseconds(), e.text)
		return
	}
	if e.retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int((e.retryAfter+time.Second-1)/time.Second)))
	}
	body := jsonLine(e.proxy())
	if IsV1(r) {
		body = jsonLine(e.v1())
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(e.status)
	_, _ = w.Write(body) // the client is gone if this fails
}
