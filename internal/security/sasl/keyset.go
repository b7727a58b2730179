package sasl

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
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

// KeySetOptions specifies the location of a JSON Web Key Set (JWKS): File or URL.
type KeySetOptions struct {
	File, URL                    string
	Roots                        *x509.CertPool // nil: the system's
	Refresh, Backoff, MaxBackoff time.Duration
	Failures                     *taskhealth.Tracker
	Listener                     string // names the set in a failure
}

// KeySet holds an issuer's public keys. A failed fetch keeps the old keys.
//
// A token with an unknown key may be the first after a key rotation, so its verification waits for
// one fetch (OpenID Connect Core 1.0, 10.1.1). Anybody can send such a token. Therefore only Run
// fetches, all waiting verifications share its fetch, and a token with a known key never waits.
type KeySet struct {
	o       KeySetOptions
	log     *slog.Logger
	current atomic.Pointer[fetchedKeys]
	fetches atomic.Int64  // how many have begun
	unknown chan struct{} // a token was not signed by a key of the set
	failed  bool          // the last load failed
	skipped []skippedKey  // as last logged
}

// fetchedKeys holds the keys that are in use after a fetch.
type fetchedKeys struct {
	keys     []jose.JSONWebKey
	fetch    int64         // sequence number of the fetch, from 1
	replaced chan struct{} // closed when the next fetch has ended
}

// OpenKeySet loads the keys. A bad file is an error. An unreachable issuer is only logged, so that it cannot keep the
// broker down; Run retries.
func OpenKeySet(ctx context.Context, o KeySetOptions, log *slog.Logger) (*KeySet, error) {
	k := &KeySet{o: o, log: log, unknown: make(chan struct{}, 1)}
	k.current.Store(&fetchedKeys{replaced: make(chan struct{})})
	if o.File != "" {
		k.o.Refresh, k.o.MaxBackoff = fileInterval, fileInterval
		return k, k.load(ctx)
	}
	k.refresh(ctx)
	return k, nil
}

// Run refreshes the keys until ctx ends.
func (k *KeySet) Run(ctx context.Context) {
	const minInterval = 10 * time.Millisecond
	backoff := timeutil.Backoff{First: max(k.o.Backoff, minInterval), Max: max(k.o.MaxBackoff, minInterval)}
	for failures := 0; ctx.Err() == nil; k.refresh(ctx) {
		if k.failed {
			timeutil.Sleep(ctx.Done(), backoff.Delay(failures))
			failures++
			continue
		}
		failures = 0
		due := time.After(k.o.Refresh)
		timeutil.Sleep(ctx.Done(), max(min(k.o.Refresh, minFetchInterval), minInterval))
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
		k.log.Error("cannot load the OAUTHBEARER key set; retrying",
			"source", source, "keys_in_use", len(k.current.Load().keys), "err", err)
	} else if err == nil && k.failed {
		k.log.Info("OAUTHBEARER key set loaded", "source", source)
	}
	k.failed = err != nil
	k.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindKeyReload, Name: "the OAUTHBEARER key set of " + k.o.Listener}, err)
}

// load fetches the keys, and wakes the verifications that are waiting for a fetch.
func (k *KeySet) load(ctx context.Context) error {
	old := k.current.Load()
	next := &fetchedKeys{keys: old.keys, fetch: k.fetches.Add(1), replaced: make(chan struct{})}
	keys, err := k.read(ctx)
	if err == nil {
		next.keys = keys
	}
	k.current.Store(next)
	close(old.replaced)
	return err
}

func (k *KeySet) read(ctx context.Context) ([]jose.JSONWebKey, error) {
	body, err := k.open(ctx)
	if err != nil {
		return nil, AddTrustStoreHint(err)
	}
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, maxKeySetBytes))
	if err != nil {
		return nil, err
	}
	keys, skipped, err := parseKeySet(string(text))
	if err != nil {
		return nil, err
	}
	for _, key := range skipped {
		if !slices.Contains(k.skipped, key) {
			k.log.Warn("skipping an unusable key in the OAUTHBEARER key set; tokens signed with this key will be rejected",
				"source", k.o.File+k.o.URL, "kid", key.id, "err", key.reason)
		}
	}
	k.skipped = skipped
	return keys, nil
}

// AddTrustStoreHint adds a hint about the trust store setting to an error of a KeySet.HTTPClient
// that does not trust the issuer's certificate. It returns other errors unchanged.
func AddTrustStoreHint(err error) error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w; add the issuer's CA certificate to karst.sasl.oauthbearer.truststore.location", err)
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
	resp, err := k.HTTPClient().Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("the key set endpoint returned HTTP status %s", resp.Status)
	}
	return resp.Body, nil
}

// HTTPClient returns a client for the issuer's servers.
func (k *KeySet) HTTPClient() *http.Client {
	return &http.Client{
		Timeout: fetchTimeout,
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: k.o.Roots}, DisableKeepAlives: true,
		},
		// A redirect would leave the allow-list.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// ErrUnknownKey means that the token's signing key is not in the key set.
var ErrUnknownKey = errors.New("the token's signing key is not in the key set")

// Verify returns the payload of a token that one of the keys has signed. If the key is unknown, it
// waits for one fetch, but no longer than ctx or fetchTimeout allow.
func (k *KeySet) Verify(ctx context.Context, token string) ([]byte, error) {
	signed, err := jose.ParseSignedCompact(token, signatureAlgorithms)
	if err != nil {
		return nil, errors.New("not a JWT signed with an RSA, EC or Ed25519 key")
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	for begun := k.fetches.Load(); ; { // a fetch that is under way may be older than the key
		current := k.current.Load()
		payload, err := current.verify(signed)
		if err == nil || current.fetch > begun {
			return payload, err
		}
		timeutil.Wake(k.unknown) // also for a wrong signature: an issuer may give a new key the old id
		if !errors.Is(err, ErrUnknownKey) || ctx.Err() != nil {
			return nil, err
		}
		preauth.FromContext(ctx).MarkWaitingForPeer() // makes the connection evictable: anybody can name an unknown key
		select {
		case <-current.replaced:
		case <-ctx.Done():
		}
	}
}

func (f *fetchedKeys) verify(signed *jose.JSONWebSignature) ([]byte, error) {
	id, err := signed.Signatures[0].Header.KeyID, ErrUnknownKey
	for _, key := range f.keys {
		if id != "" && id != key.KeyID {
			continue
		}
		if payload, err := signed.Verify(key); err == nil {
			return payload, nil
		}
		if id != "" {
			err = errors.New("the token's signature is invalid")
		}
	}
	return nil, err
}
