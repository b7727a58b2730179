package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

const (
	oauthPrefix   = "sasl.oauthbearer."
	issuerTimeout = 10 * time.Second
)

// oauthBearer returns a mechanism that gets a current token for each login, so that a long command outlives the first token.
func (p *Properties) oauthBearer(jaas map[string]string) (sasl.Mechanism, error) {
	token, err := p.tokenSource(jaas)
	if err != nil {
		return nil, err
	}
	if _, err := token(); err != nil { // fail here and not in the client's retries
		return nil, err
	}
	return oauth.Oauth(func(context.Context) (oauth.Auth, error) {
		t, err := token()
		return oauth.Auth{Token: t, Extensions: withPrefix(jaas, "extension_")}, err
	}), nil
}

func (p *Properties) tokenSource(jaas map[string]string) (func() (string, error), error) {
	endpoint := p.Values[oauthPrefix+"token.endpoint.url"]
	switch claims := withPrefix(jaas, "unsecuredLoginStringClaim_"); {
	case p.Values[oauthPrefix+"token"] != "":
		return p.storedToken(p.Values[oauthPrefix+"token"]), nil
	case strings.HasPrefix(endpoint, "file:"):
		return p.storedToken("@" + strings.TrimPrefix(strings.TrimPrefix(endpoint, "file:"), "//")), nil
	case endpoint != "":
		return p.issuedToken(endpoint, jaas)
	case len(claims) > 0:
		return func() (string, error) { return unsecuredToken(claims) }, nil
	}
	return nil, exit.Usagef("sasl.mechanism=OAUTHBEARER needs sasl.oauthbearer.token or sasl.oauthbearer.token.endpoint.url")
}

// storedToken reads the token again for each login. It keeps the last one if that fails, since the file may be a pipe.
func (p *Properties) storedToken(reference string) func() (string, error) {
	var last atomic.Pointer[string]
	return func() (string, error) {
		token, err := p.resolve(oauthPrefix+"token", reference)
		if token != "" {
			last.Store(&token)
		}
		if t := last.Load(); t != nil {
			return *t, nil
		}
		return "", cmp.Or(err, exit.Usagef("sasl.oauthbearer.token is empty"))
	}
}

// issuedToken uses the client credentials grant, configured as for Kafka's Java client or for librdkafka.
func (p *Properties) issuedToken(endpoint string, jaas map[string]string) (func() (string, error), error) {
	value := func(name string) string { return p.Values[oauthPrefix+name] }
	secret, err := p.resolve(oauthPrefix+"client.secret", value("client.secret"))
	if err != nil {
		return nil, err
	}
	grant := clientcredentials.Config{
		TokenURL: endpoint, ClientID: cmp.Or(value("client.id"), jaas["clientId"]), ClientSecret: cmp.Or(secret, jaas["clientSecret"]),
		Scopes: strings.Fields(cmp.Or(value("scope"), jaas["scope"])),
	}
	if grant.ClientID == "" {
		return nil, exit.Usagef("sasl.oauthbearer.token.endpoint.url needs sasl.oauthbearer.client.id and sasl.oauthbearer.client.secret")
	}
	// As in Java, the issuer's trust store is named inside the JAAS line.
	trust, err := (&Properties{Values: jaas, getenv: p.getenv}).TLSConfig()
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: trust, DisableKeepAlives: true}
	client := &http.Client{Timeout: issuerTimeout, Transport: transport}
	source := grant.TokenSource(context.WithValue(context.Background(), oauth2.HTTPClient, client))
	return func() (string, error) {
		token, err := source.Token()
		if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok { // the body may repeat the secret
			return "", &exit.Error{
				Status: exit.Denied, Text: strings.TrimSpace("the token endpoint answered " + refusal.Response.Status + " " + refusal.ErrorCode),
				Advice: "check the URL, the client id, the client secret and the scope",
			}
		}
		if err != nil {
			return "", &exit.Error{Text: "cannot get a token", Err: err, Advice: "check sasl.oauthbearer.token.endpoint.url"}
		}
		return token.AccessToken, nil
	}, nil
}

// unsecuredToken builds the unsigned JWT of Kafka's default login handler, which is meant for development.
func unsecuredToken(texts map[string]string) (string, error) {
	now := time.Now()
	claims := map[string]any{"iat": now.Unix(), "exp": now.Add(time.Hour).Unix()}
	for name, value := range texts {
		claims[name] = value
	}
	body, err := json.Marshal(claims)
	encode := base64.RawURLEncoding.EncodeToString
	return encode([]byte(`{"alg":"none"}`)) + "." + encode(body) + ".", err
}

// withPrefix returns the options that start with prefix, under their remaining names.
func withPrefix(options map[string]string, prefix string) map[string]string {
	found := map[string]string{}
	for name, value := range options {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found[rest] = value
		}
	}
	return found
}
