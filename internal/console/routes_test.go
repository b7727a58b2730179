package console_test

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/console"
	"github.com/karstlog/karst/internal/console/rest"
	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/sso/ssotest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// routeCase describes how to keep a request to a route in progress. A GET or DELETE without a case
// responds immediately.
type routeCase struct {
	addr, pattern string // allRoutes sets them
	public        bool   // it needs no authentication

	query, header string
	waitsIn       string // a function in which the call waits

	body     string // a valid body; "" if the route reads none
	maxBytes int
	// denseBodies are templates for the bodies with the most entries. The part between < and > is
	// repeated, with a counter in place of #.
	denseBodies []string
}

const formType = "Content-Type: application/x-www-form-urlencoded"

// routeCases has the cases by their routers' patterns. "form" stands for every page of the console.
func routeCases() map[string][]routeCase {
	version := routeCase{body: `{"schema":"\"int\""}`, maxBytes: routes.MaxBodyBytes, denseBodies: []string{
		`{"schema":"\"int\"","ruleSet":{"domainRules":[<{},>{}]}}`, `{"schema":"\"int\"","references":[<{},>{}]}`,
		`{"schema":"\"int\"","metadata":{"tags":{<"#":[],>"":[]}}}`,
	}}
	setting := func(body string) []routeCase {
		return []routeCase{{body: body, maxBytes: routes.MaxBodyBytes, denseBodies: []string{`{"defaultRuleSet":[<0,>0]}`}}}
	}
	v2 := routeCase{
		header: "Content-Type: application/vnd.kafka.json.v2+json", body: `{"records":[{"value":1}]}`,
		maxBytes: 8 << 20, denseBodies: []string{
			`{"records":[{"headers":[<{},>{}]}]}`, `{<"#":0,>"records":[]}`,
			`{"records":[{<"headers":[{},{},{},{},{},{},{},{},{},{},{},{},{},{},{},{}],>"value":1}]}`,
		},
	}
	all := map[string][]routeCase{
		"POST /v1/topics/{topic}/records": {{
			header: "Content-Type: application/x-ndjson", body: `{"value":1}`, maxBytes: 8 << 20,
			denseBodies: []string{
				`{"value":1,"headers":[<["",""],>["",""]]}`, `[{"value":1,"headers":[[<0,>0]]}]`,
				`{"value":{<"#":0,>"b64":""}}`,
			},
		}},
		"GET /v1/topics/{topic}/records": {
			{query: "?start=end&wait=60s", waitsIn: "awaitRecords"},
			{header: "Accept: text/event-stream", waitsIn: "awaitRecords"},
		},
		"PUT /v1/groups/{group}/offsets": {
			{body: `{"topic":"t"}`, maxBytes: 256 << 10, denseBodies: []string{`{<"#":0,>"":0}`}},
		},

		"POST /topics/{topic}":                        {v2},
		"POST /topics/{topic}/partitions/{partition}": {v2},
		"POST /v3/clusters/{cluster}/topics/{topic}/records": {{
			body: `{"value":{"type":"JSON","data":1}}`, maxBytes: 8 << 20,
			denseBodies: []string{`{"headers":[<{},>{}]}`, `{"value":{<"type":"",>"data":1}}`},
		}},

		"POST /registry/":                                                    {{}},
		"POST /registry/subjects/{subject}":                                  {version},
		"POST /registry/subjects/{subject}/versions":                         {version},
		"POST /registry/compatibility/subjects/{subject}/versions":           {version},
		"POST /registry/compatibility/subjects/{subject}/versions/{version}": {version},
		"PUT /registry/config":                                               setting(`{"compatibility":"NONE"}`),
		"PUT /registry/config/{subject}":                                     setting(`{"compatibility":"NONE"}`),
		"PUT /registry/mode":                                                 setting(`{"mode":"READONLY"}`),
		"PUT /registry/mode/{subject}":                                       setting(`{"mode":"READONLY"}`),

		"form": {{
			query: "?name=t", header: formType, body: "do=Produce&value=v", maxBytes: 8 << 20, denseBodies: []string{"<a&>"},
		}},
		"POST /topic/messages": {{
			query: "?name=t", header: formType, body: "do=Produce&value=v", maxBytes: 8 << 20,
			denseBodies: []string{"<a&>", "do=Produce&headers=<=\n>", "do=Produce&kind=hex&value=<0+>x"},
		}},
		"POST /schemas": {{
			header: formType, body: `do=Register a schema&subject=t-value&schema="int"`, maxBytes: 8 << 20,
			denseBodies: []string{`do=Register a schema&subject=t-value&schema="int"&references=<a` + "\n>"},
		}},
		"POST /moves": {{
			header: formType, body: "do=Cancel move", maxBytes: 8 << 20,
			denseBodies: []string{"do=Move partition&brokers=<1,>1"},
		}},
		"GET /topic/tail":      {{query: "?name=t", waitsIn: "tailStream"}},
		"/debug/pprof/":        {{query: "mutex?seconds=600", waitsIn: "serveDeltaProfile"}},
		"/debug/pprof/profile": {{query: "?seconds=600", waitsIn: "pprof.Profile("}},
		"/debug/pprof/trace":   {{query: "?seconds=600", waitsIn: "pprof.Trace("}},
		"/debug/pprof/symbol":  {{body: "1+", maxBytes: 8 << 20, denseBodies: []string{"<0+>"}}},
	}
	for path := range strings.FieldsSeq("/healthz /readyz /metrics /assets/{file} /login/sso /login/callback") {
		all["GET "+path] = []routeCase{{public: true}}
	}
	return all
}

// routeFixture is a broker on which every user but "nobody" may do everything.
type routeFixture struct {
	t        *testing.T
	client   *kgo.Client
	provider *ssotest.Provider
	names    *strings.Replacer // fills in a pattern's placeholders
	browser  user
	restAddr string
	users    int
	written  int64 // records of the test itself
}

func startRouteFixture(t *testing.T) *routeFixture {
	g := &routeFixture{t: t, provider: ssotest.Start(t)}
	b := karsttest.Start(t, append(settings(slices.Concat(secured, g.provider.BrokerSettings(t), []string{
		"karst.rest.addr=127.0.0.1:0", "karst.memory.limit=256MiB",
	})...), karsttest.Topic("t", 1))...)
	g.client = connect(t, b.Bootstrap(), kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "test"))
	g.browser = newUser(t, b)
	g.restAddr, _ = b.Broker().APIAddrs()
	var acls kmsg.CreateACLsRequest
	for _, kind := range []string{"topic", "group", "cluster"} {
		allow, deny := aclEntry("All", kind, "*"), aclEntry("All", kind, "*")
		allow.Principal, allow.PermissionType = "User:*", kmsg.ACLPermissionTypeAllow
		deny.Principal, deny.PermissionType = "User:nobody", kmsg.ACLPermissionTypeDeny
		acls.Creations = append(acls.Creations, allow, deny)
	}
	certstest.Must(acls.RequestWith(t.Context(), g.client))
	cluster := certstest.Must(kadm.NewClient(g.client).BrokerMetadata(t.Context())).Cluster
	g.names = strings.NewReplacer("{topic}", "t", "{group}", "g", "{partition}", "0", "{subject}", "t-value",
		"{cluster}", cluster, "{$}", "", "{file}", "console.css", "{version}", "1", "{", "", "}", "")
	return g
}

// routeCall is one request, on a connection of its own.
type routeCall struct {
	t          *testing.T
	conn       net.Conn
	responses  *bufio.Reader
	head, body string
}

// prepare connects. It sends nothing yet.
func (g *routeFixture) prepare(c routeCase, user, body string) *routeCall {
	method, path, found := strings.Cut(c.pattern, " ")
	if !found {
		method, path = http.MethodGet, c.pattern
	}
	if !found && body != "" {
		method = http.MethodPost
	}
	head := []string{
		method + " " + g.names.Replace(path) + c.query + " HTTP/1.1", "Host: " + c.addr,
		cmp.Or(c.header, "Accept: */*"), "Authorization: Bearer " + g.provider.AccessToken("JWT", user, nil),
	}
	if c.header == formType {
		body = g.browser.signed("") + "&" + body
		cookies := g.browser.client.Jar.Cookies(certstest.Must(url.Parse(g.browser.base)))
		head = append(head, "Cookie: "+cookies[0].String())
	}
	if body != "" {
		head = append(head, "Expect: 100-continue", fmt.Sprint("Content-Length: ", len(body)))
	}
	conn := certstest.Must(net.Dial("tcp", c.addr))
	_ = conn.SetDeadline(time.Now().Add(50 * time.Second)) // it is open; the calls would wait longer
	return &routeCall{g.t, conn, bufio.NewReader(conn), strings.Join(head, "\r\n") + "\r\n", body}
}

// send ignores errors, because a broker that has responded may close the connection.
func (c *routeCall) send(text string) { _, _ = io.WriteString(c.conn, text) }

// readResponse returns the next status, and the beginning of its body. The body may be truncated.
// The status is 0 if the broker closed the connection before it sent one.
func (c *routeCall) readResponse() (status int, text string) {
	resp, err := http.ReadResponse(c.responses, nil)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return 0, ""
	} else if err != nil {
		c.t.Fatalf("%.60s: %v", c.head, err)
	}
	start, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("%.60s does not end", c.head)
	}
	return resp.StatusCode, string(start)
}

func (g *routeFixture) revoke(user string) {
	retry(g.t, func() error { // until the cluster's level has risen
		done, err := kctlmsg.RevokePrincipal.Call(g.t.Context(), g.client, kctlmsg.RevokePrincipalRequest{Principal: "User:" + user})
		return cmp.Or(err, done.Err())
	})
}

func someGoroutineIsIn(function string) bool {
	stacks := make([]byte, 4<<20)
	return strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), function)
}

// revokeInTheMiddle revokes the user while the route is reading its body or waiting. For a route
// that does neither, the broker is still reading the header.
func (g *routeFixture) revokeInTheMiddle(c routeCase) {
	g.users++
	user := fmt.Sprint("user", g.users)
	call := g.prepare(c, user, c.body)
	defer func() { _ = call.conn.Close() }()
	call.send(call.head)
	remainder := "\r\n"
	switch {
	case c.body != "":
		call.send("\r\n")
		if status, text := call.readResponse(); status != http.StatusContinue {
			g.t.Fatalf("%s does not read its body: %d %.200s", c.pattern, status, text)
		}
		call.send(call.body[:1])
		remainder = call.body[1:]
	case c.waitsIn != "":
		call.send("\r\n")
		testkit.Eventually(g.t, c.pattern+" waits", func() bool { return someGoroutineIsIn(c.waitsIn) })
		remainder = ""
	}
	g.revoke(user)
	call.send(remainder)
	if c.waitsIn != "" {
		secret := &kgo.Record{Topic: "t", Value: []byte("canary")}
		retry(g.t, func() error { return g.client.ProduceSync(g.t.Context(), secret).FirstErr() })
		g.written++
	}
	status, text := call.readResponse()
	begun := c.waitsIn != "" && status <= http.StatusOK // a stream, which is cut off
	if (status == http.StatusUnauthorized || begun) == c.public || strings.Contains(text, "canary") {
		g.t.Errorf("%s%s after the revocation: %d %.200s", c.pattern, c.query, status, text)
	}
	if c.waitsIn != "" {
		testkit.Eventually(g.t, c.pattern+" has ended", func() bool { return !someGoroutineIsIn(c.waitsIn) })
	}
}

// denseBody expands a template into a body of nearly size bytes.
func denseBody(shape string, size int) string {
	parts := regexp.MustCompile(`(?s)^(.*)<(.*)>(.*)$`).FindStringSubmatch(shape)
	room := size - len(shape) - 200 // for a form's token
	before, after, counts := strings.Cut(parts[2], "#")
	if !counts {
		return parts[1] + strings.Repeat(parts[2], room/len(parts[2])) + parts[3]
	}
	text := []byte(parts[1])
	for i := 0; len(text) < room; i++ {
		text = fmt.Appendf(text, "%s%x%s", before, i, after)
	}
	return string(text) + parts[3]
}

// sendDenseBody sends a body with as many entries as fit. A user without the permission must be
// denied before the body is read. For any other user, the broker may allocate only a few times the
// size of the body, whereas a decoded entry takes ten to a hundred times the size of its text.
func (g *routeFixture) sendDenseBody(c routeCase, shape string) {
	const copies, others = 8, 8 << 20
	if raceEnabled {
		c.maxBytes = min(c.maxBytes, 512<<10)
	}
	body := denseBody(shape, c.maxBytes)
	unauthorized := g.prepare(c, "nobody", body)
	defer func() { _ = unauthorized.conn.Close() }()
	unauthorized.send(unauthorized.head + "\r\n")
	if status, text := unauthorized.readResponse(); status != http.StatusForbidden && status != http.StatusRequestEntityTooLarge &&
		status != http.StatusSeeOther {
		g.t.Errorf("%s without a permission: %d %.200s", c.pattern, status, text)
	}

	call := g.prepare(c, "ann", body)
	defer func() { _ = call.conn.Close() }()
	bytes := []byte(call.body)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	call.send(call.head + "\r\n")
	status, text := call.readResponse()
	if status == http.StatusContinue {
		_, _ = call.conn.Write(bytes) // as in send
		status, text = call.readResponse()
	}
	runtime.ReadMemStats(&after)
	used := int(after.TotalAlloc - before.TotalAlloc)
	if used > copies*len(body)+others || status == 0 || status >= 500 {
		g.t.Errorf("%s with %q: %d MiB for a body of %d KiB, and the answer %d %.200s",
			c.pattern, shape, used>>20, len(body)>>10, status, text)
	}
}

// allRoutes returns the cases of every route that the routers have.
func (g *routeFixture) allRoutes() (all []routeCase) {
	cases := routeCases()
	unused := maps.Clone(cases)
	add := func(addr, prefix string, patterns []string, fallback string) {
		for _, pattern := range patterns {
			pattern = strings.Replace(pattern, " ", " "+prefix, 1)
			key := pattern
			if cases[key] == nil && strings.HasPrefix(pattern, "POST ") {
				key = fallback
			}
			own := cases[key]
			delete(unused, key)
			if own == nil && !strings.HasPrefix(pattern, "GET ") && !strings.HasPrefix(pattern, "DELETE ") {
				g.t.Errorf("%s has no case in routeCases", pattern)
			} else if own == nil {
				own = []routeCase{{}}
			}
			for _, c := range own {
				c.addr, c.pattern = addr, pattern
				all = append(all, c)
			}
		}
	}
	addr := strings.TrimPrefix(g.browser.base, "http://")
	add(addr, "", console.Patterns(), "form")
	add(addr, "/registry", routes.Patterns(), "")
	add(g.restAddr, "", rest.RoutePatterns(), "")
	for pattern := range unused {
		g.t.Errorf("no router has %s", pattern)
	}
	return all
}

// The test is not parallel, because it counts the allocations of the process and uses its profiler.
func TestEveryRouteEndsOnRevocationAndLimitsItsBody(t *testing.T) {
	testkit.Slow(t)
	g := startRouteFixture(t)
	all := g.allRoutes()
	for _, c := range all {
		g.revokeInTheMiddle(c)
	}
	admin := kadm.NewClient(g.client)
	ends := certstest.Must(admin.ListEndOffsets(t.Context(), "t"))
	topics := certstest.Must(admin.ListTopics(t.Context())).Names()
	if end := ends["t"][0].Offset; end != g.written || len(topics) != 1 {
		t.Errorf("revoked users have written %d records, and there are the topics %q", end-g.written, topics)
	}
	for _, c := range all {
		for _, shape := range c.denseBodies {
			g.sendDenseBody(c, shape)
		}
	}
}
