package clientauth

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

const (
	issuerTimeout = 10 * time.Second
	mechanisms    = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or " + MechanismAWSIAM
)

// SASL returns the SASL mechanism that the settings describe.
func (s Settings) SASL() (sasl.Mechanism, error) { return s.mechanism(nil) }

// redirectPolicy is http.Client.CheckRedirect for a token endpoint. nil follows redirects.
type redirectPolicy func(*http.Request, []*http.Request) error

func rejectRedirect(*http.Request, []*http.Request) error { return errRedirect }

var errRedirect = errors.New("the token endpoint responded with a redirect, which brokers do not follow; set " +
	SettingTokenEndpoint + " to the final URL")

// CheckMechanism returns an error if the settings name a mechanism that is not supported.
func (s Settings) CheckMechanism() error {
	switch name := strings.ToUpper(s[SettingSASLMechanism]); name {
	case "", "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", MechanismAWSIAM:
		return nil
	case "GSSAPI":
		return errors.New("sasl.mechanism=GSSAPI: Kerberos is not supported; use " + mechanisms)
	default:
		return fmt.Errorf("sasl.mechanism=%.80s is not supported; use %s", name, mechanisms)
	}
}

func (s Settings) mechanism(redirects redirectPolicy) (sasl.Mechanism, error) {
	if err := s.CheckMechanism(); err != nil {
		return nil, err
	}
	name := strings.ToUpper(s[SettingSASLMechanism])
	auth := scram.Auth{User: s[SettingUsername], Pass: s[SettingPassword], IsToken: strings.EqualFold(s[SettingDelegationTokenAuth], "true")}
	switch {
	case name == "OAUTHBEARER":
		tokens, err := s.tokens(redirects)
		return s.OAuthBearerMechanism(tokens), err
	case name == MechanismAWSIAM:
		return s.AWSKeys()
	case auth.User == "":
		return nil, fmt.Errorf("security.protocol=%s needs sasl.username and sasl.password (or sasl.jaas.config)",
			s[SettingSecurityProtocol])
	case name == "PLAIN":
		return plain.Auth{User: auth.User, Pass: auth.Pass}.AsMechanism(), nil
	case name == "SCRAM-SHA-256":
		return auth.AsSha256Mechanism(), nil
	case name == "SCRAM-SHA-512":
		return auth.AsSha512Mechanism(), nil
	}
	return nil, errors.New("sasl.mechanism is missing; use " + mechanisms)
}

// TokenSource returns a current OAuth token. It is safe for concurrent use.
type TokenSource func(context.Context) (string, error)

// OAuthBearerMechanism returns the OAUTHBEARER mechanism. It gets a token for each authentication,
// so that a client keeps working after its first token expires.
func (s Settings) OAuthBearerMechanism(tokens TokenSource) sasl.Mechanism {
	extensions := s.withPrefixStripped(OAuthExtensionPrefix)
	return oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		token, err := tokens(ctx)
		return oauth.Auth{Token: token, Extensions: extensions}, err
	})
}

// TokenSource returns the source of tokens that the settings describe.
func (s Settings) TokenSource() (TokenSource, error) { return s.tokens(nil) }

func (s Settings) tokens(redirects redirectPolicy) (TokenSource, error) {
	switch token, claims := s[SettingOAuthToken], s.withPrefixStripped(OAuthClaimPrefix); {
	case token != "":
		return func(context.Context) (string, error) { return token, nil }, nil
	case s[SettingTokenEndpoint] != "":
		return s.issuedTokens(redirects)
	case len(claims) > 0:
		return func(context.Context) (string, error) { return claims.unsecuredToken() }, nil
	}
	return nil, errors.New("sasl.mechanism=OAUTHBEARER needs " + SettingOAuthToken + " or " + SettingTokenEndpoint)
}

// RejectedError is an error response of a token endpoint. It omits the body, which may repeat the
// secret.
type RejectedError struct{ Status, Code string }

func (e *RejectedError) Error() string {
	return strings.TrimSpace("the token endpoint returned " + e.Status + " " + e.Code)
}

// issuedTokens uses the client credentials grant, and caches a token until it is about to expire.
func (s Settings) issuedTokens(redirects redirectPolicy) (TokenSource, error) {
	if s[SettingOAuthClientID] == "" {
		return nil, errors.New(SettingTokenEndpoint + " needs " + SettingOAuthClientID + " and " + SettingOAuthClientSecret)
	}
	trust, err := s.withPrefixStripped(OAuthPrefix).TLS()
	if err != nil {
		return nil, err
	}
	grant := &clientcredentials.Config{
		TokenURL: s[SettingTokenEndpoint], ClientID: s[SettingOAuthClientID], ClientSecret: s[SettingOAuthClientSecret],
		Scopes: strings.Fields(s[SettingOAuthScope]),
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: trust, DisableKeepAlives: true}
	client := &http.Client{Timeout: issuerTimeout, Transport: transport, CheckRedirect: redirects}
	var last atomic.Pointer[oauth2.Token]
	return func(ctx context.Context) (string, error) {
		if token := last.Load(); token.Valid() {
			return token.AccessToken, nil
		}
		token, err := grant.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
		if rejection, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
			return "", &RejectedError{Status: rejection.Response.Status, Code: rejection.ErrorCode}
		}
		if errors.Is(err, errRedirect) { // err also has the redirect's address, which may hold a secret
			return "", errRedirect
		}
		if err != nil {
			return "", err
		}
		last.Store(token)
		return token.AccessToken, nil
	}, nil
}

// unsecuredToken builds the unsigned JWT that Kafka's default login handler makes for development.
func (s Settings) unsecuredToken() (string, error) {
	now := time.Now()
	claims := map[string]any{"iat": now.Unix(), "exp": now.Add(time.Hour).Unix()}
	for name, value := range s {
		claims[name] = value
	}
	body, err := json.Marshal(claims)
	encode := base64.RawURLEncoding.EncodeToString
	return encode([]byte(`{"alg":"none"}`)) + "." + encode(body) + ".", err
}
