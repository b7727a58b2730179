package console_test

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/sso/ssotest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// expectError checks the status and the text of one response.
func (u user) expectError(want int, text, path, form string, header ...string) {
	u.t.Helper()
	if status, body := u.send(path, form, header...); status != want || !strings.Contains(body, text) {
		u.t.Errorf("%s %s: status %d, want %d and %q: %s", path, form, status, want, text, body)
	}
}

func TestSingleSignOnCannotImpersonateALocalUser(t *testing.T) {
	c := startAuthFixture(t, "karst.sasl.oauthbearer.shared.users=")
	u := c.browser()
	u.expectError(401, "a user with a password", u.signOn("/", "name=ann"), "")
	u.expectError(401, "a super user", u.signOn("/", "name=ops"), "")
	u.expect(401, "/topics", "", "Authorization", "Bearer "+c.provider.AccessToken("JWT", "ann", nil))
	c.awaitAuditLines(`"allowed":false,"principal":"User:ann".*"mechanism":"OIDC".*shared.users`)
	unverified := url.QueryEscape(`{"email":"a@x","email_verified":false}`)
	u.expectError(401, "not verified", u.signOn("/", "name=a@x&claims="+unverified), "")

	byUserInfo := "name=x&claims=" + url.QueryEscape(`{"name":null}`) + "&userinfo="
	u.expectError(401, "a user with a password", u.signOn("/", byUserInfo+url.QueryEscape(`{"name":"ann"}`)), "")
	u.await(200, u.signOn("/topics", byUserInfo+url.QueryEscape(`{"name":"app"}`)), "<bdi>app</bdi>")
	admin := c.browser(c.ca.Issue("ops"))
	admin.post(201, "/users", "do=Add user&user=app")
	admin.post(200, "/users", "do=Set password&user=app&password=canary")
	u.await(401, "/topics", "Log in")
}

func TestUntrustedProviderErrorNamesTheTruststoreSetting(t *testing.T) {
	const setting = "karst.sasl.oauthbearer.truststore.location"
	c := startAuthFixture(t, setting+"="+certstest.WriteTempFile(t, certstest.NewCA("other").CertPEM))
	c.browser().expectError(502, setting, "/login/sso", "")
}

func TestPasswordsCanBeSwitchedOff(t *testing.T) {
	c := startAuthFixture(t, "karst.http.passwords=false")
	u := c.browser()
	if _, body := u.send("/topics", "", "Accept", "text/html"); strings.Contains(body, `type="password"`) ||
		!strings.Contains(body, "Log in with single sign-on") {
		t.Errorf("the login page: %s", body)
	}
	token := "Bearer " + c.provider.AccessToken("JWT", "ann", nil)
	for _, path := range []string{"/topics", "/metrics", "/v1/topics", "/registry/subjects"} {
		r := certstest.Must(http.NewRequest(http.MethodGet, u.base+path, nil))
		r.SetBasicAuth("ann", "canary")
		r.Header.Set("Via", "proxy")
		resp := certstest.Must(c.browser().client.Do(r))
		_ = resp.Body.Close()
		challenge := resp.Header.Get("WWW-Authenticate")
		if resp.StatusCode != 401 || !strings.HasPrefix(challenge, "Bearer") {
			t.Errorf("%s: %s, %q", path, resp.Status, challenge)
		}
		u.expect(200, path, "", "Authorization", token)
	}
	c.awaitAuditLines(`"allowed":false,"principal":"User:ann".*karst.http.passwords`)

	// A page for a bearer token has the form token of this browser's cookie.
	_, page := u.send("/topics", "", "Authorization", token)
	form := "do=Log in&user=ann&password=canary&token=" + submatches(`name="token" value="(\w+)"`, page)[0]
	u.expectError(401, "Password authentication is disabled", "/topics", form)
	u.expect(200, u.signOn("/topics", "name=ann"), "")
}

func TestGroupPrincipalsApplyOnEveryRouteAndBroker(t *testing.T) {
	testkit.SlowParallel(t)
	provider := ssotest.Start(t)
	c := karsttest.StartCluster(t, 2, append(settings(slices.Concat(secured, provider.BrokerSettings(t), []string{
		"karst.sasl.oauthbearer.groups.claim.name=groups", "karst.metrics.public=false",
	})...), karsttest.Topic("t", 2), karsttest.Topic("payroll", 1))...)
	admin := kadm.NewClient(connect(t, c.Bootstrap()))
	for _, b := range []*kadm.ACLBuilder{
		kadm.NewACLs().Allow("Group:staff").Topics("*").Clusters(),
		kadm.NewACLs().Deny("Group:contractors").Topics("payroll"),
	} {
		retry(t, func() error {
			r, err := admin.CreateACLs(t.Context(), b.ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll))
			for _, created := range r {
				err = cmp.Or(err, created.Err)
			}
			return err
		})
	}
	in := func(groups ...string) []string {
		return []string{"Authorization", "Bearer " + provider.AccessToken("JWT", "ann", ssotest.Claims{"groups": groups})}
	}
	staff, contractor := in("staff"), in("staff", "contractors")
	awaitStatus := func(u user, want int, path string, header []string) {
		t.Helper()
		retry(t, func() error {
			if status, body := u.send(path, "", header...); status != want {
				return fmt.Errorf("%s: status %d, want %d: %s", path, status, want, body)
			}
			return nil
		})
	}
	for id := 1; id <= 2; id++ { // one of them relays each request
		u := newUser(t, c.Broker(id))
		awaitStatus(u, 200, "/v1/topics/t/records?start=start", contractor) // it leaves idle connections
		for path, allowed := range map[string]int{
			"/v1/topics/payroll/records?start=start": 200, "/topic/messages?name=payroll": 200,
			"/registry/subjects/payroll-value/versions": 404,
		} {
			awaitStatus(u, allowed, path, staff)
			awaitStatus(u, 403, path, contractor)
			awaitStatus(u, allowed, path, staff)
		}
	}

	u := newUser(t, c.Broker(1))
	u.client.Transport = provider.Client().Transport
	u.expectError(401, "no groups claim", u.signOn("/topics", "name=ann"), "")
	groups := url.QueryEscape(`{"groups":["staff","contractors"]}`)
	u.await(200, u.signOn("/topics", "name=ann&userinfo="+groups), `title="Group:contractors, Group:staff"`)
	u.await(403, "/topic?name=payroll", "User:ann is a member of Group:contractors, which is denied the Describe permission")
	const check = "/acls?principal=User:bob&operation=READ&type=TOPIC&resource=payroll&groups="
	u.await(200, check+"staff", "Allowed: Allow Group:staff")
	u.await(200, check+url.QueryEscape("staff; contractors"), "Denied: Deny Group:contractors")
	u.post(200, "/topics", "do=Create topic&topic=new")

	retry(t, func() error {
		r := certstest.Must(http.NewRequest(http.MethodGet, u.base+"/metrics", nil))
		r.Header = http.Header{"Via": {"proxy"}, contractor[0]: contractor[1:]}
		resp := certstest.Must(u.client.Do(r))
		defer func() { _ = resp.Body.Close() }()
		text := string(certstest.Must(io.ReadAll(resp.Body)))
		if strings.Contains(text, "payroll") {
			t.Fatal("the metrics show a topic that a group's Deny hides")
		}
		if !strings.Contains(text, `topic="t"`) {
			return fmt.Errorf("the metrics lack the other topic: %s", resp.Status)
		}
		return nil
	})
}
