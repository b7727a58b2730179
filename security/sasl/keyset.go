package sasl

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/internal/tick"
)

const (
	maxKeySetBytes   = 4 << 20
	fetchTimeout     = 10 * time.Second
	minFetchInterval = 5 * time.Second // of fetches that clients cause with unknown key ids
	fileInterval     = time.Second
)

// signatureAlgorithms are the accepted algorithms. All are asymmetric, because with HS256 the
// public key would serve as the secret.
var signatureAlgorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// KeySetOptions says where a JSON Web Key Set is: in File or at URL.
type KeySetOptions struct {
	File, URL                    string
	Roots                        *x509.CertPool // nil: the system's
	Refresh, Backoff, MaxBackoff time.Duration
	Failures                     *failing.Tracker
	Listener                     string // names the set in a failure
}

// KeySet holds an issuer's public keys. Logins never wait for a fetch, and a failed fetch keeps the old keys.
type KeySet struct {
	o       KeySetOptions
	log     *slog.Logger
	keys    atomic.Pointer[[]jose.JSONWebKey]
	unknown chan struct{} // a token named a key that is not in the set
	failed  bool          // the last load failed
}

// OpenKeySet loads the keys. A bad file is an error. An unreachable issuer is only logged, so that it cannot keep the
// broker down; Run retries.
func OpenKeySet(ctx context.Context, o KeySetOptions, log *slog.Logger) (*KeySet, error) {
	k := &KeySet{o: o, log: log, unknown: make(chan struct{}, 1)}
	k.keys.Store(new([]jose.JSONWebKey))
	if o.File != "" {
		k.o.Refresh, k.o.MaxBackoff = fileInterval, fileInterval
		return k, k.load(ctx)
	}
	k.refresh(ctx)
	return k, nil
}

// Run refreshes the keys until ctx ends.
func (k *KeySet) Run(ctx context.Context) {
	const minPause = 10 * time.Millisecond
	backoff := tick.Backoff{First: max(k.o.Backoff, minPause), Max: max(k.o.MaxBackoff, minPause)}
	for failures := 0; ctx.Err() == nil; k.refresh(ctx) {
		if k.failed {
			tick.Sleep(ctx.Done(), backoff.Pause(failures))
			failures++
			continue
		}
		failures = 0
		due := time.After(k.o.Refresh)
		tick.Sleep(ctx.Done(), max(min(k.o.Refresh, minFetchInterval), minPause))
		select {
		case <-due:
		case <-k.unknown:
		case <-ctx.Done():
		}
	}
}

func (k *KeySet) refresh(ctx context.Context) {
	err := k.load(ctx)
	source := k.o.File + k.o.URL
	if err != nil && !k.failed && ctx.Err() == nil {
		k.log.Error("cannot load the OAUTHBEARER key set; retrying", "source", source, "keys_in_use", len(*k.keys.Load()), "err", err)
	} else if err == nil && k.failed {
		k.log.Info("OAUTHBEARER key set loaded", "source", source)
	}
	k.failed = err != nil
	k.o.Failures.Report(failing.Work{Part: failing.Keys, Name: "the OAUTHBEARER key set of " + k.o.Listener}, err)
}

func (k *KeySet) load(ctx context.Context) error {
	body, err := k.open(ctx)
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, maxKeySetBytes))
	if err != nil {
		return err
	}
	keys, err := parseKeySet(string(text))
	if err == nil {
		k.keys.Store(&keys)
	}
	return err
}

func (k *KeySet) open(ctx context.Context) (io.ReadCloser, error) {
	if k.o.File != "" {
		return os.Open(k.o.File)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, k.o.URL, nil)
	if err != nil {
		return nil, err
	}
	resp, err := k.Client().Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("the key set's server answered with HTTP status %s", resp.Status)
	}
	return resp.Body, nil
}

// Client returns a client for the issuer's servers.
func (k *KeySet) Client() *http.Client {
	return &http.Client{
		Timeout: fetchTimeout,
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: k.o.Roots}, DisableKeepAlives: true,
		},
		// A redirect would leave the allow-list.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// parseKeySet parses a JSON Web Key Set. It skips keys that cannot verify signatures, as RFC 7517
// asks.
func parseKeySet(text string) (keys []jose.JSONWebKey, err error) {
	var set struct{ Keys []json.RawMessage }
	if err := json.Unmarshal([]byte(strings.TrimPrefix(text, "\ufeff")), &set); err != nil {
		return nil, fmt.Errorf("not a JSON Web Key Set: %w", err)
	}
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) != nil || key.Use == "enc" {
			continue
		}
		if key = key.Public(); key.Valid() {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New(`the list "keys" has no RSA, EC or Ed25519 signing key`)
	}
	return keys, nil
}

// Verify returns the payload of a token that one of the keys has signed.
func (k *KeySet) Verify(token string) ([]byte, error) {
	signed, err := jose.ParseSignedCompact(token, signatureAlgorithms)
	if err != nil {
		return nil, errors.New("not a JWT signed with an RSA, EC or Ed25519 key")
	}
	header, known := signed.Signatures[0].Header, false
	for _, key := range *k.keys.Load() {
		if header.KeyID != "" && header.KeyID != key.KeyID || key.Algorithm != "" && key.Algorithm != header.Algorithm {
			continue
		}
		if payload, err := signed.Verify(key); err == nil {
			return payload, nil
		}
		known = header.KeyID != ""
	}
	if known {
		return nil, errors.New("the token's signature is wrong")
	}
	tick.Wake(k.unknown)
	return nil, errors.New("the token's key is not in the key set")
}
