package schemas_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// httpRoute is a call that succeeds on the topic t.
type httpRoute struct {
	call, contentType, body string
	needs                   kadm.ACLOperation // on the topic; unknown: authentication is enough
	quota                   string
}

// httpRoutes lists all but the OpenAPI file, which sends no request to a broker.
func httpRoutes(root httpClient) []httpRoute {
	const (
		path, v2, records = "/v1/topics/t/records", "application/vnd.kafka.json.v2+json", `{"records":[{"value":1}]}`
		writes, requests  = "producer_byte_rate", "request_percentage"
	)
	commit := fmt.Sprintf(`{"topic":"t","cursor":%q}`, root.page(path).Cursor)
	return []httpRoute{
		{"POST " + path, "", strings.Repeat("v", 5000), kadm.OpWrite, writes}, // the quota stays exceeded for the next three
		{"POST /topics/t", v2, records, kadm.OpWrite, writes},
		{"POST /topics/t/partitions/0", v2, records, kadm.OpWrite, writes},
		{"POST " + root.v3Path("t"), "", "{}", kadm.OpWrite, writes},
		{"GET " + path, "", "", kadm.OpRead, "consumer_byte_rate"},
		{"PUT /v1/groups/g/offsets", "", commit, kadm.OpRead, requests},
		{"GET /v1/topics/t", "", "", kadm.OpDescribe, requests},
		{"GET /v1/topics", "", "", kadm.OpUnknown, requests},
		{"GET /topics", "", "", kadm.OpUnknown, requests},
		{"GET /v3/clusters", "", "", kadm.OpUnknown, requests},
	}
}

func (s *testCluster) allowGroup(user string) {
	results, err := s.Admin.CreateACLs(s.Ctx(),
		kadm.NewACLs().Allow("User:"+user).Groups("g").Operations(kadm.OpRead).ResourcePatternType(kadm.ACLPatternLiteral))
	s.Must(err)
	s.Must(results[0].Err)
}

func (s *testCluster) revokeAll(user string) {
	_, err := s.Admin.DeleteACLs(s.Ctx(), kadm.NewACLs().Allow("User:"+user).AllowHosts().AnyResource().
		Operations(kadm.OpAny).ResourcePatternType(kadm.ACLPatternAny))
	s.Must(err)
}

func TestEveryHTTPRouteRequiresItsPermission(t *testing.T) {
	t.Parallel()
	audit := filepath.Join(t.TempDir(), "audit")
	s := startSecuredCluster(t, 1, []string{"ann"}, withREST("karst.audit.log="+audit))
	c := s.httpClient()
	root, ann := c.authenticatedAs("root"), c.authenticatedAs("ann")
	path := root.newTopic("t", 1)
	for _, r := range append(httpRoutes(root), httpRoute{call: "GET /v1/openapi.json"}) {
		if a := c.withContentType(r.contentType).do(r.call, r.body); a.status != 401 || a.header.Get("WWW-Authenticate") == "" {
			t.Errorf("%s without a login: %+v", r.call, a)
		}
		ann := ann.withContentType(r.contentType)
		if r.needs == kadm.OpUnknown {
			if list := ann.expect(r.call, r.body, 200); strings.Contains(list, `"t"`) {
				t.Errorf("%s shows a hidden topic: %s", r.call, list)
			}
			continue
		}
		s.allowGroup("ann")
		other := map[kadm.ACLOperation]kadm.ACLOperation{kadm.OpRead: kadm.OpWrite, kadm.OpWrite: kadm.OpRead}
		if other[r.needs] != 0 {
			s.grant("ann", "t", other[r.needs])
		}
		ann.expect(r.call, r.body, 403, "User:ann does not have")
		s.grant("ann", "t", r.needs)
		ann.expect(r.call, r.body, 200)
		s.revokeAll("ann")
	}
	c.authenticatedAs("eve").expect("GET "+path, "", 401)
	ann.expect("GET /v1/topics/absent/records", "", 403) // as for one that exists
	root.expect("GET /v1/topics/t", "", 200, `"end":4`)

	s.grant("ann", "t", kadm.OpRead, kadm.OpWrite)
	ann.expect("GET /v1/topics", "", 200, `["t"]`)
	ann.expect("GET "+path+"?group=g", "", 403, "GROUP_AUTHORIZATION_FAILED")
	ann.expect("PUT /v1/groups/g/offsets", httpRoutes(root)[5].body, 403, "GROUP_AUTHORIZATION_FAILED")
	id := s.register("secret-value", "", avroRecord("Secret"))
	ann.expect(fmt.Sprint("POST ", path, "?value_schema=id:", id), `{"f":"x"}`, 403)
	ann.v2("avro").expect("POST /topics/t", fmt.Sprintf(`{"value_schema_id":%d,"records":[{}]}`, id), 403, "40301")
	root.expect(fmt.Sprint("POST ", path, "?value_schema=id:", id), `{"f":"x"}`, 200)
	ann.expect("GET "+path+"?decode=true&start=-1", "", 200, `"value_error":`)

	stream := ann.events(path)
	s.revokeAll("ann")
	root.expect("POST "+path, "hidden", 200)
	stream.expect("error", "TOPIC_AUTHORIZATION_FAILED")
	stream.expect("closed", "")
	s.Eventually(func() error {
		text, err := os.ReadFile(audit)
		ok := strings.Contains(string(text), `"karst-http"`) && strings.Contains(string(text), `"/topics/t"`)
		return testkit.ErrorUnless(ok, "the audit log has %s %v", text, err)
	})
}

func TestHTTPStreamEndsWhenItsCredentialsBecomeInvalid(t *testing.T) {
	testkit.SlowParallel(t)
	s := startSecuredCluster(t, 1, nil, withREST())
	path := s.httpClient().authenticatedAs("root").newTopic("t", 1)
	setPassword := func(password string) {
		altered, err := s.Admin.AlterUserSCRAMs(s.Ctx(), nil,
			[]kadm.UpsertSCRAM{{User: "ann", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: password}})
		s.Must(err)
		s.Must(altered.Error())
	}
	setPassword("ann")
	s.grant("ann", "t", kadm.OpRead)
	stream := s.httpClient().authenticatedAs("ann").events(path)
	setPassword("changed")
	stream.expect("error", "SASL_AUTHENTICATION_FAILED")
}

func TestEveryHTTPRouteObeysItsQuota(t *testing.T) {
	t.Parallel()
	s := startSecuredCluster(t, 1, []string{"ann"}, withREST("quota.window.size.seconds=100"))
	root, ann := s.httpClient().authenticatedAs("root"), s.httpClient().authenticatedAs("ann")
	path := root.newTopic("t", 1)
	root.expect("POST "+path, strings.Repeat("x", 5000), 200)
	s.grant("ann", "t", kadm.OpAll)
	s.allowGroup("ann")
	setQuota := func(key string, remove bool) {
		entity := kadm.ClientQuotaEntity{{Type: "user", Name: new("ann")}, {Type: "client-id", Name: new("karst-http")}}
		op := kadm.AlterClientQuotaOp{Key: key, Value: 1, Remove: remove}
		if key == "request_percentage" {
			op.Value = 1e-12
		}
		done, err := s.Admin.AlterClientQuotas(s.Ctx(),
			[]kadm.AlterClientQuotaEntry{{Entity: entity, Ops: []kadm.AlterClientQuotaOp{op}}})
		s.Must(err)
		s.Must(done[0].Err)
	}
	for _, r := range httpRoutes(root) {
		ann := ann.withContentType(r.contentType)
		ann.expect(r.call, r.body, 200)
		setQuota(r.quota, false)
		ann.expectSoon(r.call, r.body, 429, "exceeded a quota")
		before := root.expect("GET /v1/topics/t", "", 200)
		if a := ann.do(r.call, r.body); a.status != 429 || a.header.Get("Retry-After") == "" {
			t.Errorf("%s: %+v", r.call, a)
		}
		root.expect("GET /v1/topics/t", "", 200, before)
		if r.quota == "consumer_byte_rate" {
			ann.expect("POST "+path, "writes have their own quota", 200)
			events := ann.withHeaders("Accept", "text/event-stream")
			events.expect(r.call, "", 429)
			events.withHeaders("Last-Event-ID", root.page(path).Cursor).expect(r.call, "", 200, "retry: ")
		}
		setQuota(r.quota, true)
		ann.expect(r.call, r.body, 200)
	}
}

// Pages of other origins can reach neither the HTTP API nor the registry. Without security, proxies
// cannot reach them on the HTTP port either.
func TestHTTPPortsRejectCrossOriginPagesAndProxies(t *testing.T) {
	t.Parallel()
	const friend = "https://app.example"
	s := startCluster(t, 1, withREST("karst.http.addr=127.0.0.1:0", "karst.console=true", "karst.registry.addr=127.0.0.1:0",
		"karst.http.origins=HTTPS://app.example:443/", "karst.http.hosts=broker.example"))
	own := s.httpClient()
	path := own.newTopic("t", 1)
	main, registry := own, own
	_, addr := s.Brokers[0].Node().RESTAndRegistryAddrs()
	main.base, registry.base = "http://"+s.Brokers[0].Node().HTTPAddr().String(), "http://"+addr.String()
	schema := registration("", `"string"`)
	for _, p := range []struct {
		httpClient
		write, read, setting string
	}{
		{own, path, path, ""},
		{main, path, path, "karst.rest.addr"},
		{registry, "/subjects/a%2Fb/versions", "/subjects/a%2Fb/versions/1", ""},
		{main, "/registry/subjects/../versions", "/registry/subjects/../versions/1", "karst.registry.addr"},
	} {
		p.httpClient = p.withContentType("application/json")
		write, read := "POST "+p.write, "GET "+p.read
		p.expect(write, schema, 200)
		for _, call := range []string{write, read, "OPTIONS " + p.write} {
			p.withHeaders("Origin", "https://other.example").expect(call, schema, 403, "karst.http.origins")
			p.withHeaders("Host", "other.example").expect(call, schema, 421, "karst.http.hosts=other.example")
		}
		p.withHeaders("Sec-Fetch-Site", "cross-site").expect(write, schema, 403)
		p.withHeaders("Sec-Fetch-Site", "same-site").expect(write, schema, 403)
		p.withHeaders("Host", "broker.example").expect(read, "", 200)
		for call, status := range map[string]int{"OPTIONS " + p.write: 204, write: 200, read: 200} {
			a := p.withHeaders("Origin", friend, "Sec-Fetch-Site", "cross-site").do(call, schema)
			if a.status != status || a.header.Get("Access-Control-Allow-Origin") != friend {
				t.Errorf("%s by a listed origin: %+v", call, a)
			}
		}
		proxied := p.withHeaders("X-Forwarded-For", "192.0.2.1")
		if p.setting == "" {
			proxied.expect(read, "", 200)
		} else {
			proxied.expect(read, "", 403, p.setting)
		}
	}
	own.expect("GET /v1/topics/t", "", 200, `"end":4`)
	main.expect("GET /registry", "", 200, "{}")
	main.expect("GET /v3/clusters", "", 404)

	forwarded := startCluster(t, 1, testcluster.WithSettings("karst.http.addr=127.0.0.1:0", "karst.console=false"))
	main.base = "http://" + forwarded.Brokers[0].Node().HTTPAddr().String()
	main.expect("GET /registry/subjects", "", 403, "karst.registry.addr")
}

func TestHTTPPortsAuthenticateByCertificate(t *testing.T) {
	testkit.SlowParallel(t)
	ca := certstest.NewCA("ca")
	server, user := ca.Issue("broker"), ca.Issue("ann")
	s := startSecuredCluster(t, 1, nil, testcluster.WithSettings("karst.http.addr=127.0.0.1:0",
		"karst.rest.addr=https://127.0.0.1:0", "karst.registry.addr=https://127.0.0.1:0",
		"listener.name.http.ssl.keystore.location="+certstest.WriteTempFile(t, server.KeyPEM+server.CertPEM),
		"listener.name.http.ssl.truststore.location="+certstest.WriteTempFile(t, ca.CertPEM),
		"listener.name.http.ssl.client.auth=requested"))
	s.CreateTopic("t", 1)
	s.grant("CN=ann", "t", kadm.OpWrite)
	pair, err := tls.X509KeyPair([]byte(user.CertPEM), []byte(user.KeyPEM))
	s.Must(err)
	at := func(addr fmt.Stringer, certificates ...tls.Certificate) httpClient {
		c := s.httpClient()
		c.base = "https://" + addr.String()
		c.agent.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: ca.Pool(), Certificates: certificates}
		return c
	}
	rest, registry := s.Brokers[0].Node().RESTAndRegistryAddrs()
	at(rest, pair).expect("POST /v1/topics/t/records", "v", 200)
	at(rest, pair).expect("GET /v1/topics/t/records", "", 403, "User:CN=ann")
	at(rest).expect("POST /v1/topics/t/records", "v", 401)
	at(rest).withHeaders("Authorization", "Bearer x").expect("GET /topics", "", 401, `"error_code":40101`)
	at(registry, pair).withContentType("application/json").expect("POST /subjects/t-value/versions", registration("", `"int"`), 200)
	at(registry, pair).expect("DELETE /subjects/t-value", "", 403, `"error_code":40301`)
	at(registry).expect("GET /subjects", "", 401, `"error_code":40101`)

	plain := s.httpClient().authenticatedAs("root") // the HTTP port stays plain, and has no /v1 without the console
	plain.base = "http://" + s.Brokers[0].Node().HTTPAddr().String()
	plain.expect("GET /registry/subjects", "", 200, "t-value")
	plain.expect("GET /v1/", "", 404, "page not found")
}
