package console_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/sso/ssotest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// authFixture is a broker with HTTPS and every authentication method. The users ann and ops may do
// everything.
type authFixture struct {
	t        *testing.T
	broker   *karsttest.Broker
	provider *ssotest.Provider
	ca       *certstest.KeyPair

	audit, crl string // paths
}

func startAuthFixture(t *testing.T, more ...string) *authFixture {
	t.Parallel()
	c := &authFixture{t: t, provider: ssotest.Start(t), audit: certstest.WriteTempFile(t, "")}
	c.ca = c.ca.Issue("ca", func(root *x509.Certificate) {
		root.IsCA, root.BasicConstraintsValid, root.KeyUsage = true, true, x509.KeyUsageCertSign|x509.KeyUsageCRLSign
	})
	c.crl = certstest.WriteTempFile(t, c.revocationList())
	server := c.ca.Issue("broker")
	c.broker = karsttest.Start(t, append(settings(slices.Concat(secured, c.provider.BrokerSettings(t), []string{
		"karst.http.addr=https://127.0.0.1:0", "karst.metrics.public=false", "karst.audit.log=" + c.audit,
		"ssl.keystore.location=" + certstest.WriteTempFile(t, server.KeyPEM+server.CertPEM),
		"ssl.truststore.location=" + certstest.WriteTempFile(t, c.ca.CertPEM), "listener.name.http.ssl.client.auth=requested",
		"ssl.principal.mapping.rules=RULE:^CN=([a-z]+)$/$1/", "super.users=User:ANONYMOUS;User:ann;User:ops",
		"karst.admin.user=ann", "karst.admin.password=canary", "karst.ssl.crl.location=" + c.crl,
		"karst.sasl.oauthbearer.shared.users=User:ann",
	}, more)...), karsttest.Topic("t", 1))...)
	return c
}

// browser trusts the broker and the provider, and presents a certificate if it has one.
func (c *authFixture) browser(own ...*certstest.KeyPair) user {
	config := &tls.Config{RootCAs: c.ca.Pool()}
	config.RootCAs.AddCert(c.provider.Certificate())
	for _, p := range own {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: [][]byte{p.Cert.Raw}, PrivateKey: p.Key}, nil
		}
	}
	client := &http.Client{Jar: certstest.Must(cookiejar.New(nil)), Transport: &http.Transport{TLSClientConfig: config}}
	c.t.Cleanup(client.CloseIdleConnections)
	return user{c.t, "https://" + c.broker.Broker().HTTPAddr(), client}
}

// awaitAuditLines waits for a matching line in the audit log, and returns how many lines match.
func (c *authFixture) awaitAuditLines(pattern string) (lines int) {
	c.t.Helper()
	testkit.Eventually(c.t, "the audit log has "+pattern, func() bool {
		text := certstest.Must(os.ReadFile(c.audit))
		if strings.Contains(string(text), "canary") {
			c.t.Errorf("a secret is in the audit log: %s", text)
		}
		lines = len(regexp.MustCompile(pattern).FindAll(text, -1))
		return lines > 0
	})
	return lines
}

// location returns the URL to which a request is redirected.
func (u user) location(address string) string {
	u.t.Helper()
	client := *u.client
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	resp := certstest.Must(client.Get(address))
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusSeeOther {
		u.t.Fatalf("%s: %s", address, resp.Status)
	}
	return resp.Header.Get("Location")
}

// signOn logs in at the provider, and returns the path by which the browser would come back.
func (u user) signOn(next, form string) string {
	u.t.Helper()
	return strings.TrimPrefix(u.location(u.location(u.base+"/login/sso?next="+url.QueryEscape(next))+"&"+form), u.base)
}

func TestSingleSignOn(t *testing.T) {
	c := startAuthFixture(t, "karst.console.oidc.scopes=email", "karst.console.oidc.client.id=console")
	ann, other := c.browser(), c.browser()
	ann.await(401, "/topic?name=t", `href="/login/sso?next=%2Ftopic%3Fname%3Dt"`)
	before := ann.client.Jar.Cookies(certstest.Must(url.Parse(ann.base)))[0]
	back := ann.signOn("/topic?name=t", "name=ann")

	other.expect(400, back, "")
	other.expect(401, "/topics", "")
	stolen := regexp.MustCompile(`code=\w+`).FindString(back)
	other.expect(401, regexp.MustCompile(`code=\w+`).ReplaceAllString(other.signOn("/", "name=bob"), stolen), "")
	c.awaitAuditLines(`"allowed":false.*"mechanism":"OIDC".*invalid_grant`)

	back = ann.signOn("/topic?name=t", "name=ann")
	ann.expect(400, strings.Replace(back, "state=", "state=X", 1), "")
	if next := ann.location(ann.base + back); next != "/topic?name=t" {
		t.Errorf("the login leads to %s", next)
	}
	ann.await(200, "/users", "<bdi>ann</bdi>")
	c.awaitAuditLines(`"event":"login","allowed":true,"principal":"User:ann".*"mechanism":"OIDC"`)
	c.browser().expect(401, "/topics", "", "Cookie", before.String())
	ann.expect(400, back, "")
	ann.post(200, "/topics", "do=Create topic&topic=new")
	ann.post(401, "/logout", "do=")

	for _, next := range []string{"//other.example/", `/\other.example`, "https://other.example/", "/logout"} {
		if got := other.location(other.base + other.signOn(next, "name=bob")); got != "/" {
			t.Errorf("next=%s leads to %s", next, got)
		}
	}
	other.expect(403, "/users", "")
}

func TestSingleSignOnChecksTheIDToken(t *testing.T) {
	u := startAuthFixture(t).browser()
	for claims, reason := range map[string]string{
		`{"nonce":"other"}`:           "a different login attempt",
		`{"nonce":null}`:              "a different login attempt",
		`{"aud":"kafka"}`:             "audience",
		`{"aud":["console","other"]}`: "another client",
		`{"iss":"https://other"}`:     "issuer",
		`{"exp":1}`:                   "expired",
		`{"name":null}`:               "no name claim",
	} {
		status, body := u.send(u.signOn("/", "name=ann&claims="+url.QueryEscape(claims)), "")
		if status != 401 || !strings.Contains(body, reason) {
			t.Errorf("%s: %d %s", claims, status, submatches(`class="note bad"(.*)`, body))
		}
	}
	u.await(401, u.signOn("/", "name=ann")+"&error=access_denied", "The identity provider rejected the login: access_denied")
	u.expect(401, "/topics", "")
}

func TestSingleSignOnWithAWrongSecret(t *testing.T) {
	u := startAuthFixture(t, "karst.console.oidc.client.secret=wrong").browser()
	u.await(401, u.signOn("/", "name=ann"), "the identity provider rejected the authorization code: 400 Bad Request invalid_grant")
}

func TestSingleSignOnBehindAProxyAndWithTheProviderDown(t *testing.T) {
	c := startAuthFixture(t, "karst.console.oidc.redirect.url=https://proxy.example/login/callback")
	u := c.browser()
	if to := u.location(u.base + "/login/sso"); !strings.Contains(to, "redirect_uri=https%3A%2F%2Fproxy.example%2Flogin") {
		t.Error(to)
	}
	back := strings.TrimPrefix(u.signOn("/", "name=ann"), "https://proxy.example")
	c.provider.Close()
	u.await(401, back, "cannot request a token from the identity provider")
	u.post(200, "/topics", "do=Log in&user=ann&password=canary")
}

// A client certificate authenticates the user, and another site cannot submit a form with it.
func TestClientCertificateAuthentication(t *testing.T) {
	c := startAuthFixture(t)
	own := c.ca.Issue("ann")
	ann, bob := c.browser(own), c.browser(c.ca.Issue("bob"))
	if strings.Contains(ann.await(200, "/users", "<bdi>ann</bdi>"), "Log out") {
		t.Error("the page offers a logout that cannot work")
	}
	c.awaitAuditLines(`"event":"login","allowed":true,"principal":"User:ann".*"mechanism":"SSL"`)
	ann.expect(200, "/metrics", "", "Via", "proxy")
	bob.expect(403, "/metrics", "", "Via", "proxy")
	c.browser(c.ca.Issue("No Rule")).expect(401, "/topics", "")
	c.browser().expect(200, "/readyz", "")
	if _, err := c.browser(certstest.NewCA("other").Issue("ann")).client.Get(ann.base + "/topics"); err == nil {
		t.Error("a certificate of another CA is accepted")
	}

	const create = "do=Create topic&topic=new"
	ann.expect(403, "/topics", create)
	ann.expect(403, "/topics", ann.signed(create), "Sec-Fetch-Site", "same-site")
	planted := c.browser()
	ann.client.Jar = planted.client.Jar
	ann.expect(403, "/topics", planted.signed(create))
	ann.expect(404, "/topic?name=new", "")
	ann.post(200, "/topics", create)

	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/metrics", nil)
	r.TLS = &tls.ConnectionState{
		VerifiedChains: [][]*x509.Certificate{{own.Cert}}, PeerCertificates: []*x509.Certificate{own.Cert},
	}
	c.broker.Broker().Handler().ServeHTTP(w, r)
	if w.Code != 401 {
		t.Errorf("a certificate that another server has verified: %d", w.Code)
	}
}

func TestBearerTokenAuthentication(t *testing.T) {
	c := startAuthFixture(t, "karst.sasl.oauthbearer.max.lifetime.ms=7200000")
	u, token := c.browser(), c.provider.AccessToken
	for _, typ := range []string{"JWT", "at+jwt", "application/okta-internal-at+jwt", ""} {
		u.expect(200, "/users?format=json", "", "Authorization", "bearer "+token(typ, "ann", nil))
	}
	u.expect(403, "/users", "", "Authorization", "Bearer "+token("JWT", "bob", nil))
	for _, bad := range []string{
		"canary", token("logout+jwt", "ann", nil), token("JWT", "ann", ssotest.Claims{"aud": "console"}),
		token("JWT", "ann", ssotest.Claims{"iat": nil}),
	} {
		u.expect(401, "/users", "", "Authorization", "Bearer "+bad)
	}
	resp := certstest.Must(c.browser().client.Get(u.base + "/topics?format=json"))
	_ = resp.Body.Close()
	if resp.StatusCode != 401 || resp.Header.Get("WWW-Authenticate") == "" {
		t.Errorf("a script without a login gets %s, %v", resp.Status, resp.Header)
	}
}

func TestLiveTailEndsWhenItsTokenExpires(t *testing.T) {
	testkit.Slow(t)
	c := startAuthFixture(t)
	u := c.browser()
	u.client.Timeout = 2 * time.Minute
	testkit.Eventually(t, "a tail begins before its token expires", func() bool {
		r := certstest.Must(http.NewRequest(http.MethodGet, u.base+"/topic/tail?name=t", nil))
		r.Header.Set("Authorization", "Bearer "+c.provider.AccessToken("JWT", "ann", ssotest.Claims{"exp": time.Now().Unix() + 2}))
		resp := certstest.Must(u.client.Do(r))
		defer func() { _ = resp.Body.Close() }()
		return strings.Contains(c.awaitEnd(resp.Body), `"status":"Live"`)
	})
}

// tail starts a live tail. Reading the result returns when the broker ends it.
func (u user) tail() io.Reader {
	u.t.Helper()
	client := *u.client
	client.Timeout = 2 * time.Minute
	resp := certstest.Must(client.Get(u.base + "/topic/tail?name=t"))
	u.t.Cleanup(func() { _ = resp.Body.Close() })
	if resp.StatusCode != http.StatusOK {
		u.t.Fatal(resp.Status)
	}
	return resp.Body
}

// awaitEnd reads a tail until the broker ends it. It is cut off if an event is just being written.
func (c *authFixture) awaitEnd(tail io.Reader) string {
	text, err := io.ReadAll(tail)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		c.t.Error(err)
	}
	return string(text)
}

func TestRevocationAppliesToEveryAuthenticationMethod(t *testing.T) {
	c := startAuthFixture(t)
	byProvider, byPassword, byCertificate := c.browser(), c.browser(), c.browser(c.ca.Issue("ann"))
	byProvider.expect(200, byProvider.signOn("/topics", "name=ann"), "")
	byPassword.post(200, "/topics", "do=Log in&user=ann&password=canary")
	token := "Bearer " + c.provider.AccessToken("JWT", "ann", nil)
	c.browser().expect(200, "/topics", "", "Authorization", token)
	tails := []io.Reader{byProvider.tail(), byPassword.tail(), byCertificate.tail()}

	ops := c.browser(c.ca.Issue("ops"))
	retry(t, func() error {
		if status, body := ops.send("/users", ops.signed("do=Revoke user&user=ann&confirm=revoke")); status != 200 {
			return errors.New(body)
		}
		return nil
	})
	start := time.Now()
	byProvider.expect(401, "/topics", "")
	byPassword.expect(401, "/topics", "")
	c.browser().expect(401, "/topics", "", "Authorization", token)
	for _, tail := range tails {
		c.awaitEnd(tail)
	}
	t.Log("all had ended after", time.Since(start))
	byPassword.post(200, "/topics", "do=Log in&user=ann&password=canary") // the old session is gone
}

func TestRevokedCertificateLosesItsOpenConnections(t *testing.T) {
	testkit.Slow(t)
	c := startAuthFixture(t)
	own := c.ca.Issue("ann")
	reading, idle := c.browser(own), c.browser(own)
	idle.expect(200, "/topics", "")
	tail := reading.tail()
	certstest.ReplaceViaSymlink(t, c.crl, c.revocationList(own))
	c.awaitEnd(tail)
	if resp, err := idle.client.Get(idle.base + "/topics"); err == nil { // a new connection fails the TLS handshake
		_ = resp.Body.Close()
		if resp.StatusCode != 401 {
			t.Errorf("on the open connection: %s", resp.Status)
		}
	}
	if _, err := c.browser(own).client.Get(idle.base + "/healthz"); err == nil {
		t.Error("a new connection is accepted")
	}
}

// revocationList returns a CRL that revokes the certificates.
func (c *authFixture) revocationList(all ...*certstest.KeyPair) string {
	list := &x509.RevocationList{
		Number: big.NewInt(int64(len(all) + 1)), ThisUpdate: time.Now().Add(-time.Minute),
		NextUpdate: time.Now().Add(time.Hour),
	}
	for _, p := range all {
		entry := x509.RevocationListEntry{SerialNumber: p.Cert.SerialNumber, RevocationTime: list.ThisUpdate}
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, entry)
	}
	der := certstest.Must(x509.CreateRevocationList(rand.Reader, list, c.ca.Cert, c.ca.Key))
	return string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}))
}

func TestReadsAndAuthenticationAreAudited(t *testing.T) {
	c := startAuthFixture(t)
	u := c.browser()
	u.base = strings.Replace(u.base, "//", "//ann:canary@", 1)
	u.await(200, messages+"&format=json", "messages")
	u.expect(200, "/metrics", "", "Via", "proxy")
	u.send("/topic/record?name=t&partition=0&offset=0", "")
	for _, path := range []string{"messages", "record"} {
		c.awaitAuditLines(`"event":"access","allowed":true,"principal":"User:ann".*"/topic/` + path +
			`","operation":"Read".*"resource":"t"`)
	}
	if lines := c.awaitAuditLines(`"event":"login","allowed":true,"principal":"User:ann".*"listener":"http"`); lines != 1 {
		t.Errorf("three requests left %d logins", lines)
	}
}
