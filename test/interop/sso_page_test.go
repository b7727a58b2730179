package interop

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/test/internal/proc"
)

// TestSingleSignOnGuide configures a broker with every block of settings in docs/oauth-sso.md, runs
// the page's commands, and signs in through oidc-provider. Only addresses and paths are replaced.
func TestSingleSignOnGuide(t *testing.T) {
	ca, free, other := certstest.NewCA("company"), proc.FreeAddrs(t), proc.FreeAddrs(t)
	plain, console, withTokens, provider := free[0], free[1], free[2], free[3]
	pair := ca.Issue("server", func(c *x509.Certificate) {
		for _, addr := range []string{console, other[1]} {
			host, _, _ := net.SplitHostPort(addr) // FreeAddrs has made it
			c.IPAddresses = append(c.IPAddresses, net.ParseIP(host))
		}
	})
	server, authority := certstest.WriteTempFile(t, pair.KeyPEM+pair.CertPEM), certstest.WriteTempFile(t, ca.CertPEM)
	startProvider(t, provider, server, console, other[1])

	page := strings.NewReplacer("login.example.com", provider, "certs/k1/listener.pem", server,
		"certs/company-ca.pem", authority, "certs/ca.pem", authority,
	).Replace(string(orPanic(os.ReadFile("../../docs/oauth-sso.md"))))
	page, _, found := strings.Cut(page, "## Amazon MSK IAM authentication")
	if !found {
		t.Fatal("the section on MSK must be left out, because its commands would call Amazon")
	}
	blocks := func(language string) (text string) {
		for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
			text += m[1]
		}
		return text
	}
	start := func(addr, console, more string) {
		const cluster = "super.users=User:ANONYMOUS\nkarst.admin.user=admin\nkarst.admin.password=secret\n"
		file := certstest.WriteTempFile(t, strings.ReplaceAll(blocks("properties"), "k1:9644", console)+cluster+more)
		if log := serveOn(t, addr, "--config", file).Log(); strings.Contains(log, "has no effect") {
			t.Errorf("the broker warns of the page's settings:\n%s", log)
		}
	}
	start(plain, console,
		"listeners=PLAINTEXT://"+plain+",SASL_PLAINTEXT://"+withTokens+"\nsasl.enabled.mechanisms=OAUTHBEARER\n")
	run(t, nil, kctl(t), "topic", "create", "orders", "payroll", "-b", plain)
	script := `kctl() { "$0" "$@" -b ` + plain + "; }\n" + blocks("sh")
	if out := run(t, nil, "sh", "-ec", script, kctl(t)); !regexp.MustCompile(`true +Allow Group:staff`).MatchString(out) {
		t.Errorf("the commands printed:\n%s", out)
	}

	browser := func(console, person string) visitor {
		v := visitor{t, "https://" + console, &http.Client{
			Jar: orPanic(cookiejar.New(nil)), Timeout: time.Minute,
			Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}, DisableKeepAlives: true},
		}}
		v.client.Jar.SetCookies(&url.URL{Scheme: "https", Host: provider}, []*http.Cookie{{Name: "person", Value: person}})
		return v
	}
	const signOn = "/login/sso?next=/topics"
	ann := browser(console, "id-1")
	ann.requirePage(signOn, 200, ">orders<")
	ann.requirePage("/topic/messages?name=orders", 200, "")
	ann.requirePage("/topic/messages?name=payroll", 403, "Group:contractors")
	ann.requirePage("/users", 403, "")
	bob := browser(console, "id-2")
	bob.requirePage(signOn, 200, ">payroll<")
	bob.requirePage("/users", 200, "admin")

	otherUser := browser(console, "id-3") // his preferred_username is admin
	otherUser.requirePage(signOn, 200, ">id-3<")
	otherUser.requirePage("/users", 403, "")
	browser(console, "admin").requirePage(signOn, 401, "a user with a password")
	browser("admin:secret@"+console, "").requirePage("/v1/topics", 401, "karst.http.passwords")

	authFlags := certstest.WriteTempFile(t, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"+
		"sasl.oauthbearer.token.endpoint.url=https://"+provider+"/token\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required "+
		`clientId="reports" clientSecret="SECRET" ssl.truststore.location="`+authority+`";`)
	programSees := func(want string) {
		t.Helper()
		got := run(t, nil, kctl(t), "topic", "list", "-o", "name", "-b", withTokens, "--command-config", authFlags)
		if got != want {
			t.Errorf("the program sees %q, want %q", got, want)
		}
	}
	programSees("orders\n")

	for _, change := range []string{"/rotate", "/groups?person=id-1&group=staff", "/groups?person=reports&group=staff"} {
		_ = orPanic(ann.client.Post("https://"+provider+change, "", nil)).Body.Close()
	}
	ann.requirePage(signOn, 200, ">payroll<")
	programSees("orders\npayroll\n")

	// Names that people choose, from UserInfo.
	start(other[0], other[1], "listeners=PLAINTEXT://"+other[0]+"\nsasl.oauthbearer.sub.claim.name=preferred_username\n")
	browser(other[1], "id-1").requirePage(signOn, 200, ">ann<")
	browser(other[1], "id-3").requirePage(signOn, 401, "a user with a password")
}

func startProvider(t *testing.T, addr, pem string, consoles ...string) {
	args := []string{filepath.Join(tool(t, "NODE_CLIENTS"), "openid_provider.js"), addr, pem}
	for _, console := range consoles {
		args = append(args, "https://"+console+"/login/callback")
	}
	var out strings.Builder
	cmd := exec.CommandContext(t.Context(), "node", args...)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		if t.Failed() {
			t.Logf("the provider printed:\n%s", tail(out.String()))
		}
	})
	waitFor(t, addr)
}

// visitor is a browser at one console.
type visitor struct {
	t      *testing.T
	base   string
	client *http.Client
}

// requirePage opens a page once, and follows its redirects.
func (v visitor) requirePage(path string, status int, text string) {
	v.t.Helper()
	resp, err := v.client.Get(v.base + path)
	if err != nil {
		v.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if body := string(orPanic(io.ReadAll(resp.Body))); resp.StatusCode != status || !strings.Contains(body, text) {
		v.t.Errorf("%s: %s, want %d and %q: %s", path, resp.Status, status, text, tail(body))
	}
}
