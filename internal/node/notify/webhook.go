package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/util/neterr"
	"github.com/karstlog/karst/internal/util/vnet"
)

// postTimeout is long, because a request that times out is repeated, and the webhook may then show
// the message twice.
const postTimeout = 30 * time.Second

// statusError is an HTTP response status other than 2xx.
type statusError int

func (e statusError) Error() string {
	text := strings.TrimSpace(fmt.Sprintf("the endpoint returned %d %s", int(e), http.StatusText(int(e))))
	if e/100 == 3 {
		text += ", and redirects are not followed"
	}
	return text
}

func outcomeOf(err error) alertstate.Outcome {
	if err == nil {
		return alertstate.OutcomeDelivered
	}
	switch status, _ := errors.AsType[statusError](err); status {
	case 0, http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return alertstate.OutcomeFailed
	}
	return alertstate.OutcomeRejected
}

func newClient(n vnet.Net) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
			DialContext: vnet.OrRealNetwork(n).DialContext,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Timeout:       postTimeout,
	}
}

// send posts a message. Some chat services return status 400 for JSON with an unknown field. With
// orText, send then retries with only the text field.
func (s *Service) send(ctx context.Context, address string, m alertstate.Message, orText bool) error {
	err := s.post(ctx, address, m.ID, m)
	if orText && errors.Is(err, statusError(http.StatusBadRequest)) {
		return s.post(ctx, address, m.ID, map[string]string{"text": m.Text})
	}
	return err
}

// post makes one request. The URL is a secret, so the error quotes neither a library's error nor
// anything from the webhook's response.
func (s *Service) post(ctx context.Context, address, id string, body any) error {
	encoded, err := json.Marshal(body)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(encoded))
	if err != nil {
		return errors.New("the address is not a valid URL")
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Idempotency-Key", id)
	req.Header.Set("User-Agent", "karst")
	resp, err := s.client.Do(req)
	if err != nil {
		return errors.New(reasonOf(err))
	}
	_ = resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return statusError(resp.StatusCode)
	}
	return nil
}

func reasonOf(err error) string {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "the endpoint's certificate has expired, does not match the host name, or is signed by an unknown CA"
	}
	if reason := neterr.KnownReason(err); reason != "" {
		return reason
	}
	return "the connection failed, or the endpoint does not use the protocol in its URL (http or https)"
}
