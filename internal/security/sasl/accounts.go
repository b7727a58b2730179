// Package sasl implements the server side of the SASL mechanisms PLAIN, SCRAM and OAUTHBEARER, and
// parses JAAS configurations. Accounts verifies passwords and delegation tokens, and throttles
// failed attempts. BearerValidator validates OAuth tokens with the keys of a KeySet. Package
// protocol transports the messages and holds the session.
//
// A session gets its user's groups from the OAuth token, and one setting names that claim for all
// listeners. Groups are not stored, so they cannot become stale, and no listener can be used to
// bypass a Deny ACL for a group.
package sasl

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
)

const (
	userPrefix = "User:"
	maxCached  = 100_000

	// Authentication polls this many times for an unknown delegation token, which another broker
	// may have just created.
	tokenPolls        = 40
	tokenPollInterval = 25 * time.Millisecond
)

// CredentialStore provides the current users and delegation tokens.
type CredentialStore interface {
	Credential(user string, m scram.Mechanism) (scram.Credential, bool)
	Token(id string) (DelegationToken, bool)
	Decoys() *scram.DecoyCredentials // of the current users
}

// DelegationToken is a delegation token.
type DelegationToken struct {
	Owner    string // a principal
	Password string
	Expires  time.Time
}

// Accounts verifies passwords for all listeners of a broker.
type Accounts struct {
	store    CredentialStore
	now      func() time.Time
	saltSeed []byte
	cacheKey []byte
	slots    chan struct{} // one for each running key derivation; half of the cores stay free
	throttle authThrottle

	mu      sync.Mutex
	derived map[string]scram.Credential // of correct passwords, by a keyed hash of the derivation's input
}

// NewAccounts returns the accounts of store. saltSeed determines the salts shown for unknown users
// while the store has no users.
func NewAccounts(store CredentialStore, saltSeed string, now func() time.Time) *Accounts {
	return &Accounts{
		store: store, now: now, saltSeed: []byte(saltSeed), cacheKey: []byte(rand.Text()),
		slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), derived: map[string]scram.Credential{},
	}
}

// CheckPassword verifies a password against static, which holds the users of a JAAS configuration,
// or else against the stored user. Failed attempts are throttled by the client's address, which ctx
// carries (see preauth.NewContext).
func (a *Accounts) CheckPassword(ctx context.Context, static map[string]string, user, password string) bool {
	return a.throttle.attempt(ctx, user, func() bool { return a.matches(ctx, static, user, password) })
}

// matches checks a password. It spends one key derivation on every failure, so that its duration
// does not reveal whether the user exists.
func (a *Accounts) matches(ctx context.Context, static map[string]string, user, password string) bool {
	want, isStatic := static[user]
	if isStatic && password != "" && hmac.Equal(scram.SHA256.Sum([]byte(want)), scram.SHA256.Sum([]byte(password))) {
		return true
	}
	stored, ok := a.store.Credential(user, scram.SHA512)
	if !ok {
		stored, ok = a.store.Credential(user, scram.SHA256)
	}
	if !ok || isStatic {
		stored = a.decoy(user, scram.StrongestMechanism)
	}
	_, ok = a.derive(ctx, stored, password, func(got scram.Credential) bool { return hmac.Equal(got.StoredKey, stored.StoredKey) })
	return ok
}

// runThrottledStep runs the SCRAM step that checks the client's proof, and throttles failures as
// CheckPassword does.
func (a *Accounts) runThrottledStep(ctx context.Context, user string, check func() protocol.SASLStep) protocol.SASLStep {
	step := failed(userPrefix+user, "Authentication failed", "the connection ended")
	a.throttle.attempt(ctx, user, func() bool {
		step = check()
		return step.Done
	})
	return step
}

// decoy returns a credential with a stable salt that no password matches.
func (a *Accounts) decoy(name string, m scram.Mechanism) scram.Credential {
	return a.store.Decoys().ForUser(name, m, a.saltSeed)
}

// derive computes the SCRAM credential of a password, using the salt and iteration count of an
// existing credential. It caches the result if the password is correct. Changing a user's password
// changes the stored key, so old cache entries never match.
func (a *Accounts) derive(
	ctx context.Context, like scram.Credential, password string, correct func(scram.Credential) bool,
) (scram.Credential, bool) {
	m := like.Mechanism
	key := string(m.HMAC(m.HMAC(m.HMAC(a.cacheKey, like.StoredKey), like.Salt), []byte(password)))
	if c, ok := a.cached(key); ok {
		return c, correct(c)
	}
	leave, ok := a.throttle.queueForKeyDerivation(ctx, like.Salt)
	if !ok {
		return like, false
	}
	defer leave()
	select {
	case a.slots <- struct{}{}:
		defer func() { <-a.slots }()
	case <-ctx.Done():
		return like, false
	}
	if c, ok := a.cached(key); ok { // another connection of the same user was ahead in the queue
		return c, correct(c)
	}
	c, err := scram.DeriveCredential(m, password, like.Salt, like.Iterations)
	if err != nil || !correct(c) {
		return like, false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.derived) >= maxCached {
		clear(a.derived)
	}
	a.derived[key] = c
	return c, true
}

func (a *Accounts) cached(key string) (scram.Credential, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c, ok := a.derived[key]
	return c, ok
}

func (a *Accounts) awaitToken(ctx context.Context, id string) (DelegationToken, bool) {
	for range tokenPolls {
		if token, ok := a.store.Token(id); ok || ctx.Err() != nil {
			return token, ok
		}
		preauth.FromContext(ctx).MarkWaitingForPeer() // makes the connection evictable: anybody can name an unknown token
		timeutil.Sleep(ctx.Done(), tokenPollInterval)
	}
	return DelegationToken{}, false
}

const otherAuthorizationID = "Authentication failed: Client requested an authorization id that is different from username"

func failed(principal, message, cause string) protocol.SASLStep {
	return protocol.SASLStep{Principal: principal, Failure: &protocol.AuthError{Message: message, Cause: cause}}
}

func invalidCredentials(mechanism string) string {
	return "Authentication failed during authentication due to invalid credentials with SASL mechanism " + mechanism
}

var nameEscapes = strings.NewReplacer("=2C", ",", "=3D", "=")

// cutGS2 splits the header "n,[a=NAME]," (RFC 5801) off a first message. Channel binding is not offered.
func cutGS2(message string) (authorizationID, rest string, ok bool) {
	rest, unbound := strings.CutPrefix(message, "n,")
	field, rest, complete := strings.Cut(rest, ",")
	name, named := strings.CutPrefix(field, "a=")
	return nameEscapes.Replace(name), rest, unbound && complete && (named || field == "")
}
