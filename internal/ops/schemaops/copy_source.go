package schemaops

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// SourceRegistry is a registry that is copied. It is only read.
type SourceRegistry struct {
	URL        *url.URL // without a user and a password
	AuthHeader http.Header
	TLS        *tls.Config
	Next       *SourceRegistry // a fallback server of the same registry
}

// read returns the whole contents of the source. The timeout applies to one call, including its
// retries.
func (s SourceRegistry) read(ctx context.Context, timeout time.Duration, warn func(string)) (*contents, error) {
	client := &http.Client{CheckRedirect: s.checkRedirect, Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: s.TLS, MaxIdleConnsPerHost: readConcurrency,
	}}
	defer client.CloseIdleConnections()
	found, err := NewWithTransport(func(ctx context.Context, q kctlmsg.SchemaRegistryRequest) (kctlmsg.SchemaRegistryResponse, error) {
		return s.send(ctx, client, q)
	}).withTimeout(timeout).readContents(ctx, nil)
	if err != nil && s.Next != nil && ctx.Err() == nil && (ErrorCode(err) == 0 || isBusy(statusOf(err))) {
		warn(fmt.Sprintf("cannot read the registry at %s, trying %s instead: %v", s.URL.Host, s.Next.URL.Host, err))
		return s.Next.read(ctx, timeout, warn)
	}
	if err != nil {
		return nil, &operr.Error{Text: "cannot read the registry at " + s.URL.Host, Err: err, Advice: sourceAdvice(err)}
	}
	return found, nil
}

// checkRedirect prevents the credentials, which may be a client certificate, from being sent to any
// other server. Go's default policy would forward them to another port, to a subdomain, and from
// https to http.
func (s SourceRegistry) checkRedirect(next *http.Request, earlier []*http.Request) error {
	if next.URL.Scheme != s.URL.Scheme || next.URL.Host != s.URL.Host || len(earlier) > 5 {
		return http.ErrUseLastResponse
	}
	return nil
}

// send repeats a call while the source is busy or drops the connection.
func (s SourceRegistry) send(
	ctx context.Context, client *http.Client, q kctlmsg.SchemaRegistryRequest,
) (kctlmsg.SchemaRegistryResponse, error) {
	backoff := timeutil.Backoff{First: 50 * time.Millisecond, Max: 5 * time.Second}
	for n := 0; ; n++ {
		a, header, err := exchange(ctx, client, s.URL.String(), s.AuthHeader, q)
		if err == nil && a.Status/100 != 2 { // the source's own message may quote the credentials
			a.Body = state.EncodeJSON(state.Error{
				Code:    ErrorCode(rejectionError(a)),
				Message: fmt.Sprintf("the registry returned %d %s for %s", a.Status, http.StatusText(a.Status), q.URI),
			})
		}
		dropped := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
		if !dropped && !isBusy(a.Status) || !timeutil.Sleep(ctx.Done(), max(backoff.Delay(n), retryAfter(header))) {
			return a, err
		}
	}
}

func isBusy(status int) bool {
	return status == http.StatusTooManyRequests || status/100 == 5 && status != http.StatusNotImplemented
}

func retryAfter(h http.Header) time.Duration {
	if at, err := http.ParseTime(h.Get("Retry-After")); err == nil {
		return time.Until(at)
	}
	seconds, _ := strconv.ParseInt(h.Get("Retry-After"), 10, 32) // 0 without the header
	return time.Duration(seconds) * time.Second
}

// statusOf returns the HTTP status of a registry's error, or 0.
func statusOf(err error) int { return (&state.Error{Code: ErrorCode(err)}).Status() }

func sourceAdvice(err error) string {
	switch status := statusOf(err); {
	case errors.Is(err, context.Canceled):
		return ""
	case errors.Is(err, operr.ErrDenied):
		return "provide credentials that can read all subjects and their settings: -c basic.auth.user.info=@FILE or " +
			"-c bearer.auth.token=@FILE"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "check the host name, and specify the CA that signed the registry's certificate: -c ssl.ca.location=FILE"
	case status/100 == 3:
		return "redirects to other servers are not followed; if you trust that server, specify its URL"
	case isBusy(status), errors.Is(err, context.DeadlineExceeded):
		return "run the command again, with a longer --timeout"
	}
	return "check the URL and that the registry is running, then run the command again"
}
