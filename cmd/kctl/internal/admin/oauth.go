package admin

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// addOAuth adds the OAuth token, or the settings for obtaining one, from properties in the style of
// Kafka's Java client or of librdkafka.
func (p *Properties) addOAuth(auth clientauth.Settings, jaas map[string]string) (err error) {
	addRenamed(auth, clientauth.OAuthExtensionPrefix, jaas, "extension_")
	if reference := p.tokenReference(); reference != "" {
		if auth[clientauth.SettingOAuthToken], err = p.resolveSecret(
			clientauth.SettingOAuthToken, reference,
		); auth[clientauth.SettingOAuthToken] == "" {
			return cmp.Or(err, exit.Usagef("sasl.oauthbearer.token is empty"))
		}
		return nil
	}
	if p.Values[clientauth.SettingTokenEndpoint] == "" {
		addRenamed(auth, clientauth.OAuthClaimPrefix, jaas, "unsecuredLoginStringClaim_")
		return nil
	}
	secret, err := p.secret(clientauth.SettingOAuthClientSecret)
	if err != nil {
		return err
	}
	auth[clientauth.SettingTokenEndpoint] = p.Values[clientauth.SettingTokenEndpoint]
	auth[clientauth.SettingOAuthClientID] = cmp.Or(p.Values[clientauth.SettingOAuthClientID], jaas["clientId"])
	auth[clientauth.SettingOAuthClientSecret] = cmp.Or(secret, jaas["clientSecret"])
	auth[clientauth.SettingOAuthScope] = cmp.Or(p.Values[clientauth.SettingOAuthScope], jaas["scope"])
	// As in Java, the issuer's trust store is named inside the JAAS line.
	trust, err := (&Properties{Values: jaas, getenv: p.getenv, untrusted: p.untrusted}).resolveTLS()
	addRenamed(auth, clientauth.OAuthPrefix, trust, "")
	return err
}

// addRenamed copies the options that start with a prefix, under another prefix.
func addRenamed(to clientauth.Settings, toPrefix string, options map[string]string, prefix string) {
	for name, value := range options {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			to[toPrefix+rest] = value
		}
	}
}

// tokenReference returns the configured OAuth token, given literally, as @FILE or as env:NAME. It
// is empty if the properties configure no such fixed token.
func (p *Properties) tokenReference() string {
	if file, ok := strings.CutPrefix(p.Values[clientauth.SettingTokenEndpoint], "file:"); ok {
		return cmp.Or(p.Values[clientauth.SettingOAuthToken], "@"+strings.TrimPrefix(file, "//"))
	}
	return p.Values[clientauth.SettingOAuthToken]
}

// oauthBearer returns the OAUTHBEARER mechanism. It fetches the first token immediately, so that a
// failure is reported here and not hidden in the client's retries.
func (p *Properties) oauthBearer(auth clientauth.Settings) (sasl.Mechanism, error) {
	if first := auth[clientauth.SettingOAuthToken]; first != "" {
		return auth.OAuthBearerMechanism(p.storedTokens(first)), nil
	}
	tokens, err := auth.TokenSource()
	if err != nil {
		return nil, asUsage(err)
	}
	tokens = withAdvice(tokens)
	_, err = tokens(context.Background())
	return auth.OAuthBearerMechanism(tokens), err
}

// storedTokens returns a source of OAuth tokens that rereads the configured token for each
// authentication. If reading fails, the source returns the last token, since the file may be a
// pipe.
func (p *Properties) storedTokens(first string) clientauth.TokenSource {
	var last atomic.Pointer[string]
	last.Store(&first)
	return func(context.Context) (string, error) {
		if token, _ := p.resolveSecret(clientauth.SettingOAuthToken, p.tokenReference()); token != "" {
			last.Store(&token)
		}
		return *last.Load(), nil
	}
}

func withAdvice(tokens clientauth.TokenSource) clientauth.TokenSource {
	return func(ctx context.Context) (string, error) {
		token, err := tokens(ctx)
		if rejection, ok := errors.AsType[*clientauth.RejectedError](err); ok {
			return "", &exit.Error{
				Status: exit.Denied, Text: rejection.Error(),
				Advice: "check the URL, the client id, the client secret and the scope",
			}
		}
		if err != nil {
			return "", &exit.Error{Text: "cannot obtain an OAuth token", Err: err, Advice: "check " + clientauth.SettingTokenEndpoint}
		}
		return token, nil
	}
}
