// Package ssotest is an OpenID provider for tests. It is strict about what a client must send.
package ssotest

import (
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

const clientID, clientSecret = "console", "canary"

// Claims replace those of a valid token. A nil value removes one.
type Claims map[string]any

// Provider serves HTTPS on loopback. Its login page asks for the field "name". The field "claims"
// may hold JSON that changes the ID token, and "userinfo" JSON that changes the UserInfo response.
type Provider struct {
	*httptest.Server
	key   *certstest.KeyPair
	codes sync.Map // the login's form, by code
	infos sync.Map // the UserInfo response, by access token
}

// Start runs a provider until the test ends.
func Start(t testing.TB) *Provider {
	p := &Provider{key: certstest.NewCA("provider")}
	p.Server = httptest.NewTLSServer(http.HandlerFunc(p.serve))
	t.Cleanup(p.Close)
	return p
}

// BrokerSettings make a broker's console use the provider. The principal is the claim "name".
func (p *Provider) BrokerSettings(t testing.TB) []string {
	trust := certstest.WriteTempFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw})))
	return []string{
		"karst.console.oidc.client.id=" + clientID, "karst.console.oidc.client.secret=" + clientSecret,
		"sasl.oauthbearer.expected.issuer=" + p.URL, "sasl.oauthbearer.expected.audience=kafka",
		"sasl.oauthbearer.jwks.endpoint.url=" + p.URL + "/keys", "karst.sasl.oauthbearer.allowed.urls=" + p.URL + "/keys",
		"sasl.oauthbearer.sub.claim.name=name", "karst.sasl.oauthbearer.truststore.location=" + trust,
	}
}

// AccessToken returns an access token with a header's typ.
func (p *Provider) AccessToken(typ, name string, changes Claims) string {
	now := time.Now().Unix()
	claims := Claims{"iss": p.URL, "aud": "kafka", "sub": "42", "name": name, "iat": now, "exp": now + 3600}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	key := jose.SigningKey{Algorithm: jose.ES256, Key: p.key.Key}
	signer := certstest.Must(jose.NewSigner(key, new(jose.SignerOptions).WithType(jose.ContentType(typ))))
	return certstest.Must(certstest.Must(signer.Sign(certstest.Must(json.Marshal(claims)))).CompactSerialize())
}

func (p *Provider) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch r.URL.Path {
	case "/.well-known/openid-configuration":
		fmt.Fprintf(w, `{"issuer":"%s","authorization_endpoint":"%[1]s/login","token_endpoint":"%[1]s/token",`+
			`"userinfo_endpoint":"%[1]s/userinfo"}`, p.URL)
	case "/userinfo":
		if info, ok := p.infos.Load(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")); ok {
			_ = json.NewEncoder(w).Encode(info) // the client reports a truncated response
		} else {
			w.WriteHeader(http.StatusUnauthorized)
		}
	case "/keys":
		fmt.Fprintf(w, `{"keys":[%s]}`, certstest.Must(jose.JSONWebKey{Key: p.key.Key.Public()}.MarshalJSON()))
	case "/login":
		p.login(w, r)
	case "/token":
		p.token(w, r)
	}
}

func (p *Provider) login(w http.ResponseWriter, r *http.Request) {
	switch get := r.FormValue; {
	case get("client_id") != clientID || get("response_type") != "code" || get("code_challenge_method") != "S256" ||
		get("state") == "" || get("nonce") == "" || !slices.Contains(strings.Fields(get("scope")), "openid"):
		http.Error(w, "invalid_request", http.StatusBadRequest)
	case get("name") == "":
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprint(w,
			`<!doctype html><title>Provider</title><form method="post"><input name="name"><button>Go</button></form>`)
	default:
		code := rand.Text()
		p.codes.Store(code, r.Form)
		back := url.Values{"code": {code}, "state": {get("state")}, "iss": {p.URL}}
		http.Redirect(w, r, get("redirect_uri")+"?"+back.Encode(), http.StatusSeeOther)
	}
}

func (p *Provider) token(w http.ResponseWriter, r *http.Request) {
	stored, _ := p.codes.LoadAndDelete(r.FormValue("code"))
	login, known := stored.(url.Values)
	id, secret, _ := r.BasicAuth()
	if !known || id != clientID || secret != clientSecret || r.FormValue("redirect_uri") != login.Get("redirect_uri") ||
		oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != login.Get("code_challenge") {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"error":"invalid_grant"}`)
		return
	}
	claims := Claims{"aud": clientID, "nonce": login.Get("nonce")}
	_ = json.Unmarshal([]byte(login.Get("claims")), &claims) // usually empty
	info, access := Claims{"sub": "42"}, rand.Text()
	_ = json.Unmarshal([]byte(login.Get("userinfo")), &info) // usually empty
	p.infos.Store(access, info)
	fmt.Fprintf(w, `{"token_type":"Bearer","access_token":%q,"id_token":%q}`,
		access, p.AccessToken("JWT", login.Get("name"), claims))
}
