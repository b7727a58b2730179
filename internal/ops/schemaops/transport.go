package schemaops

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// maxResponseBytes bounds what is read from another registry.
const maxResponseBytes = 256 << 20

// ErrUnsupported means that the brokers are Apache Kafka, which has no built-in registry.
var ErrUnsupported error = &operr.Error{
	Kind: operr.KindPrecondition, Text: "this cluster has no schema registry",
	Advice: "only Karst has a built-in registry; use --registry URL to specify another registry",
}

// Transport sends one call of the REST API as one user. An HTTP error status is returned as a
// response, not as an error.
type Transport func(context.Context, kctlmsg.SchemaRegistryRequest) (kctlmsg.SchemaRegistryResponse, error)

// New returns a client that reaches the brokers' own registry over Kafka's protocol, and retries
// after the loss of a broker.
func New(c ops.Client) *Client {
	var last atomic.Pointer[kgo.Broker] // the broker that responded last
	return NewWithTransport(func(ctx context.Context, q kctlmsg.SchemaRegistryRequest) (a kctlmsg.SchemaRegistryResponse, err error) {
		sent := false
		failover := ops.Retry{Backoff: 100 * time.Millisecond, Timeout: max(c.Timeout, time.Second)}
		// A DELETE that was sent is not repeated: the second one could delete another version, or
		// fail because the first has succeeded.
		failover.Retriable = func(err error) bool {
			return !errors.Is(err, ErrUnsupported) && !operr.IsDenied(err) && (!sent || q.Method != http.MethodDelete)
		}
		err = failover.Do(ctx, func() (err error) {
			b := last.Load()
			if b == nil {
				if b, err = c.BrokerSupporting(ctx, kctlmsg.CallSchemaRegistryKey, ErrUnsupported); err != nil {
					return err
				}
			}
			sent = true
			if a, err = kctlmsg.CallSchemaRegistry.Call(ctx, b, q); err != nil {
				b = nil
			}
			last.Store(b)
			return err
		})
		return a, err
	})
}

// NewHTTP returns a client that reaches any registry over HTTP. A user and a password in the URL are
// sent as HTTP Basic authentication.
func NewHTTP(base string, client *http.Client) *Client {
	return NewWithTransport(func(ctx context.Context, q kctlmsg.SchemaRegistryRequest) (kctlmsg.SchemaRegistryResponse, error) {
		a, _, err := exchange(ctx, client, base, nil, q)
		return a, err
	})
}

// exchange sends one call over HTTP with additional headers, and also returns the headers of the
// response.
func exchange(ctx context.Context, client *http.Client, base string, header http.Header, q kctlmsg.SchemaRegistryRequest,
) (a kctlmsg.SchemaRegistryResponse, _ http.Header, _ error) {
	r, err := http.NewRequestWithContext(ctx, q.Method, strings.TrimRight(base, "/")+q.URI, bytes.NewReader(q.Body))
	if err != nil || r.URL.Scheme != "http" && r.URL.Scheme != "https" { // err would quote the password
		return a, nil, operr.Invalidf("the registry address must be a URL such as http://localhost:8081")
	}
	maps.Copy(r.Header, header)
	r.Header.Set("Accept", "application/vnd.schemaregistry.v1+json, application/json")
	r.Header.Set("Content-Type", "application/vnd.schemaregistry.v1+json")
	resp, err := client.Do(r)
	if err != nil {
		return a, nil, err
	}
	defer resp.Body.Close()
	a.Status = resp.StatusCode
	if a.Body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1)); len(a.Body) > maxResponseBytes {
		err = fmt.Errorf("the registry's response exceeds %d bytes", maxResponseBytes)
	}
	return a, resp.Header, err
}
