package console_test

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/console"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/sso/ssotest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// The tables of permissions, from the root of the repository.
const (
	routesPage   = "internal/console/permissions.md"
	requestsPage = "protocol/kctlmsg/permissions.md"
)

// permissionRow is a row of a table of permissions.
type permissionRow struct {
	methods, paths []string
	keys           []string
	needs          string
	permissions    []kmsg.CreateACLsRequestCreation // without principal and permission
}

func submatches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	return found
}

// permissionsIn returns the section of a page whose heading begins with "Permissions".
func permissionsIn(page string) string {
	_, section, _ := strings.Cut(string(certstest.Must(os.ReadFile("../../"+page))), "# Permissions ")
	section, _, _ = strings.Cut(section, "\n#")
	return section
}

func readPermissionRows() (rows []permissionRow) {
	methods := map[string][]string{"GET": {"GET"}, "POST": {"POST"}, "page": {"GET", "POST"}, "any": {""}}
	for line := range strings.Lines(permissionsIn(routesPage) + permissionsIn(requestsPage)) {
		cells := strings.Split(line, " | ")
		if len(cells) < 3 || cells[1] == "needs" {
			continue
		}
		row := permissionRow{
			methods: methods[strings.Fields(cells[0])[1]], paths: submatches("`(/.*?)`", cells[0]),
			keys: submatches(`(\d{5})`, cells[0]), needs: cells[1],
		}
		for text := range strings.SplitSeq(row.needs, ", ") {
			if op, kind, ok := strings.Cut(text, " on the "); ok {
				row.permissions = append(row.permissions, aclEntry(op, kind, "public"))
			}
		}
		rows = append(rows, row)
	}
	return rows
}

func aclEntry(op, kind, name string) kmsg.CreateACLsRequestCreation {
	if kind == "cluster" {
		name = "kafka-cluster"
	}
	return kmsg.CreateACLsRequestCreation{
		Operation:    certstest.Must(kmsg.ParseACLOperation(op)),
		ResourceType: certstest.Must(kmsg.ParseACLResourceType(strings.ReplaceAll(kind, " ", ""))),
		ResourceName: name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral, Host: "*",
	}
}

// Every route and kctl request has a row in permissions.md or protocol/kctlmsg/permissions.md, and
// requires the permission in that row.
func TestPermissionsTableIsComplete(t *testing.T) {
	var listed []string
	for _, row := range readPermissionRows() {
		listed = append(listed, row.keys...)
		for _, method := range row.methods {
			for _, path := range row.paths {
				listed = append(listed, strings.TrimSpace(method+" "+path))
			}
		}
	}
	var served []string
	for _, pattern := range console.Patterns() {
		served = append(served, strings.TrimSuffix(pattern, "{$}"))
	}
	registrations := 0
	for _, dir := range []string{
		"protocol/kctlmsg", "cluster/wire", "internal/console", "internal/console/*", "internal/node", "internal/node/*",
	} {
		for _, path := range certstest.Must(filepath.Glob("../../" + dir + "/*.go")) {
			source := string(certstest.Must(os.ReadFile(path)))
			if !strings.HasSuffix(path, "_test.go") {
				served = append(served, submatches(`(?:Method|RPC)\[.*\]\{\s*(?:Key: )?(\d+)`, source)...)
				served = append(served, submatches(`Key += (1\d{4})\b`, source)...)
				registrations += strings.Count(source, "NewServeMux(")
			}
		}
	}
	if registrations != 1 {
		t.Errorf("there are %d routers: add routes to the endpoints of package console, which this test knows", registrations)
	}
	for _, name := range served {
		if !slices.Contains(listed, name) {
			t.Errorf("neither %s nor %s has a row for %s", routesPage, requestsPage, name)
		}
	}
	for _, name := range listed {
		if !slices.Contains(served, name) {
			t.Errorf("%s or %s lists %s, which does not exist", routesPage, requestsPage, name)
		}
	}
}

// aclFixture is a broker with a topic, a group and a transaction called public, and the same called
// salaries. In addition to the users from testUsers, "nobody" has no permissions, and "mon" has all
// permissions except on salaries.
type aclFixture struct {
	user
	kafka string
}

// testUsers returns the users that test a row: one with exactly its permissions, and for each
// permission one who is allowed everything but has a Deny ACL for that permission.
func (row permissionRow) testUsers() (exact string, denied []string) {
	for _, r := range row.permissions {
		denied = append(denied, fmt.Sprintf("deny%dof%d", r.Operation, r.ResourceType))
	}
	return "only" + strings.Join(denied, ""), denied
}

func grants(rows []permissionRow) map[string][]kmsg.CreateACLsRequestCreation {
	var everything, salaries []kmsg.CreateACLsRequestCreation
	with := func(p kmsg.ACLPermissionType, r kmsg.CreateACLsRequestCreation) kmsg.CreateACLsRequestCreation {
		r.PermissionType = p
		return r
	}
	for _, kind := range []string{"topic", "group", "transactional id", "cluster"} {
		everything = append(everything, with(kmsg.ACLPermissionTypeAllow, aclEntry("All", kind, "*")))
		salaries = append(salaries, with(kmsg.ACLPermissionTypeDeny, aclEntry("All", kind, "salaries")))
	}
	all := map[string][]kmsg.CreateACLsRequestCreation{
		"nobody": nil, "ops": nil, "mon": slices.Concat(everything, salaries[:3]),
	}
	for _, row := range rows {
		exact, denied := row.testUsers()
		all[exact] = nil
		for i, r := range row.permissions {
			all[exact] = append(all[exact], with(kmsg.ACLPermissionTypeAllow, r))
			all[denied[i]] = append(slices.Clone(everything), with(kmsg.ACLPermissionTypeDeny, r))
			if r.Operation == kmsg.ACLOperationCreate { // Create on the cluster would cover every topic
				all[denied[i]] = append(all[denied[i]], with(kmsg.ACLPermissionTypeDeny, aclEntry("Create", "cluster", "")))
			}
		}
	}
	return all
}

func startACLFixture(t *testing.T, rows []permissionRow) aclFixture {
	jaas, acls := "", kmsg.CreateACLsRequest{}
	for name, permissions := range grants(rows) {
		jaas += " user_" + name + `="secret"`
		for _, r := range permissions {
			r.Principal = "User:" + name
			acls.Creations = append(acls.Creations, r)
		}
	}
	b := karsttest.Start(t, settings(slices.Concat(secured, ssotest.Start(t).BrokerSettings(t), []string{
		"karst.metrics.public=false", "karst.metrics.compat=exporter,kminion,jmx",
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config=" +
			"org.apache.kafka.common.security.plain.PlainLoginModule required" + jaas + ";",
	})...)...)
	asOps := kgo.SASL(plain.Auth{User: "ops", Pass: "secret"}.AsMechanism())
	client := connect(t, b.Bootstrap(), asOps)
	for _, result := range certstest.Must(acls.RequestWith(t.Context(), client)).Results {
		if result.ErrorCode != 0 {
			t.Fatal(result)
		}
	}
	created := certstest.Must(kadm.NewClient(client).CreateTopics(t.Context(), 1, 1, nil, "public", "salaries"))
	if err := created.Error(); err != nil {
		t.Fatal(err)
	}
	var offsets kadm.Offsets
	offsets.AddOffset("public", 0, 0, -1)
	offsets.AddOffset("salaries", 0, 0, -1)
	for _, name := range []string{"public", "salaries"} {
		writer := connect(t, b.Bootstrap(), asOps, kgo.TransactionalID(name), kgo.TransactionTimeout(10*time.Minute))
		retry(t, writer.BeginTransaction)
		retry(t, func() error {
			return writer.ProduceSync(t.Context(), &kgo.Record{Topic: "public"}, &kgo.Record{Topic: "salaries"}).FirstErr()
		})
		retry(t, func() error { return kadm.NewClient(client).CommitAllOffsets(t.Context(), name, offsets) })
	}
	g := aclFixture{newUser(t, b), b.Broker().Addr()}
	g.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	retry(t, func() error {
		status, body := g.httpCall("ops", "GET", "/metrics")
		if !strings.Contains(body, `group="salaries"`) || !strings.Contains(body, `group="public"`) {
			return fmt.Errorf("the groups are not measured: %d %.200s %q", status, body, submatches(`(.*salaries.*)`, body))
		}
		return nil
	})
	return g
}

// httpCall sends a request as if through a proxy, so that the loopback address grants no access. A
// POST carries a valid token and no action.
func (g aclFixture) httpCall(name, method, path string) (int, string) {
	const query = "?name=public&id=1&partition=0&offset=0&to=oldest"
	path = strings.Replace(path, "{file}", "console.css", 1)
	form := ""
	if method == "POST" {
		form = g.signed("")
	}
	r := certstest.Must(http.NewRequest(cmp.Or(method, "GET"), g.base+path+query, strings.NewReader(form)))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("X-Forwarded-For", "192.0.2.9")
	if name != "" {
		r.SetBasicAuth(name, "secret")
	}
	resp := certstest.Must(g.client.Do(r))
	defer func() { _ = resp.Body.Close() }()
	switch {
	case resp.Header.Get("Content-Type") == "text/event-stream":
		return resp.StatusCode, ""
	case path == "/" && resp.Header.Get("Location") == "/topics":
		return http.StatusForbidden, ""
	}
	return resp.StatusCode, string(certstest.Must(io.ReadAll(resp.Body)))
}

// call sends a kctl request on a new connection. To match httpCall, it returns 401 if the broker
// closes the connection, and 403 if the broker denies the request.
func (g aclFixture) call(name, key, body string) (int, string) {
	c := certstest.Must(net.Dial("tcp", g.kafka))
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(time.Minute)) // it is open
	exchange := func(frame []byte) []byte {
		var size uint32
		if _, err := c.Write(frame); err != nil || binary.Read(c, binary.BigEndian, &size) != nil {
			return nil
		}
		return certstest.Must(io.ReadAll(io.LimitReader(c, int64(size))))
	}
	format := kmsg.NewRequestFormatter()
	if name != "" {
		exchange(format.AppendRequest(nil, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}, 1))
		exchange(format.AppendRequest(nil,
			&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + name + "\x00secret")}, 2))
	}
	const header = "\x00\x00" + "\x00\x00\x00\x03" + "\x00\x00" + "\x00" // version, correlation id, client id, tags
	frame := binary.BigEndian.AppendUint32(nil, uint32(2+len(header)+len(body)))
	frame = binary.BigEndian.AppendUint16(frame, uint16(certstest.Must(strconv.Atoi(key))))
	reply := exchange(append(frame, header+body...))
	if len(reply) < 5 {
		return http.StatusUnauthorized, ""
	}
	var failure struct {
		Code   int16 `json:"error_code"`
		Status int   `json:"status"` // of the schema registry
	}
	_ = json.Unmarshal(reply[5:], &failure) // a response of another shape is no denial
	denials := []int16{kerr.ClusterAuthorizationFailed.Code}
	if slices.Contains([]string{"10086", "10088", "10089"}, key) {
		denials = []int16{kerr.GroupAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code}
	}
	if slices.Contains(denials, failure.Code) || failure.Status == http.StatusForbidden {
		return http.StatusForbidden, ""
	}
	return http.StatusOK, string(reply[5:])
}

func TestEveryRouteAndRequestRequiresItsPermission(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	rows := readPermissionRows()
	g := startACLFixture(t, rows)
	for _, row := range rows {
		for _, key := range row.keys {
			const deleted = `{"name":"public","id":"AQIDBAUGBwgJCgsMDQ4PEA"}`
			body := cmp.Or(map[string]string{
				"10065": `{}`, // its groups are objects
				"10086": `{"group":"public","offsets":[{"topic":"public"}],"dry_run":true}`,
				"10088": `{"topic":` + deleted + `,"dry_run":true}`,
				"10089": `{"topics":[` + deleted + `],"dry_run":true}`,
			}[key], `{"broker":99,"groups":["public"],"method":"GET","uri":"/subjects/public-value/versions"}`)
			row.try(t, key, func(name string) (int, string) { return g.call(name, key, body) })
		}
		for _, method := range row.methods {
			for _, path := range row.paths {
				row.try(t, method+" "+path, func(name string) (int, string) { return g.httpCall(name, method, path) })
			}
		}
	}
}

func (row permissionRow) try(t *testing.T, what string, as func(user string) (int, string)) {
	const admitted = 0
	exact, denied := row.testUsers()
	want := map[string]int{"": 401, "nobody": 403, exact: admitted, "mon": admitted}
	if strings.HasSuffix(what, "/profile") || strings.HasSuffix(what, "/trace") {
		want = map[string]int{"": 401, "nobody": 403} // a process has one profiler, which `go test` may be using
	}
	switch row.needs {
	case "nothing":
		want = map[string]int{"": admitted, "nobody": admitted}
	case "authentication":
		want["nobody"] = admitted
	case "cluster port":
		want = map[string]int{"": 401, "nobody": 401, "ops": 401}
	}
	for _, name := range denied {
		want[name] = 403
	}
	for name, status := range want {
		got, body := as(name)
		if got < 400 || got == 409 || got == 400 && row.needs == "nothing" { // 409: a POST without an action
			got = admitted
		}
		if got != status {
			t.Errorf("%s as %q: status %d, want %d: %s", what, name, got, status, submatches(`class="note bad"(.*)`, body))
		}
		// The list of ACLs includes the Deny ACL itself, as DescribeAcls does. Only a Deny ACL
		// hides metrics.
		shown := strings.HasSuffix(what, "/acls") || what == "GET /metrics" && name == exact
		if strings.Contains(body, "salaries") && !shown {
			t.Errorf("%s shows %q a hidden name: %q", what, name, submatches(`(.{0,80}salaries.{0,80})`, body))
		}
	}
}

func TestKctlRequestsAndMetricsRespectDenyACLs(t *testing.T) {
	t.Parallel()
	g := startACLFixture(t, []permissionRow{{permissions: []kmsg.CreateACLsRequestCreation{aclEntry("Describe", "cluster", "")}}})
	const describer = "onlydeny8of4"
	const both = `{"groups":["public","salaries","public"]}`
	if _, body := g.call("ops", "10020", both); strings.Count(body, `"topic":`) != 4 {
		t.Errorf("a super user sees %s", body)
	}
	_, body := g.call("mon", "10020", both)
	if strings.Count(body, `"topic":`) != 1 || !strings.Contains(body, `"error_code":30`) {
		t.Errorf("groups: %s", body)
	}
	testkit.Eventually(t, "the lag is known", func() bool {
		_, body = g.call("mon", "10044", "{}")
		return strings.Contains(body, "public")
	})
	if strings.Contains(body, "salaries") || !strings.Contains(body, `"topics":1,`) {
		t.Errorf("lags: %s", body)
	}
	const topics = `{"topics":["public","salaries"],"usage":true,"group_names":true}`
	if _, body = g.call("mon", "10045", topics); strings.Contains(body, "salaries") ||
		!strings.Contains(body, `"group_count":1,`) || strings.Contains(body, "sees_all_groups") {
		t.Errorf("topics: %s", body)
	}
	for _, key := range []string{"10044", "10045", "10095"} {
		if _, body = g.call("nobody", key, topics); strings.Contains(body, "public") {
			t.Errorf("request %s shows a user without permissions %s", key, body)
		}
	}
	_, body = g.httpCall("mon", "GET", "/metrics")
	if strings.Contains(body, "salaries") || !strings.Contains(body, `topic="public"`) {
		t.Errorf("metrics: %q", submatches(`(.*salaries.*)`, body))
	}
	if _, body = g.httpCall(describer, "GET", "/metrics"); !strings.Contains(body, `topic="salaries"`) {
		t.Error("a scraper without ACLs on topics sees none")
	}
	if status, _ := g.call(describer, "10003", `{"status":true,"dry_run":true}`); status != 403 {
		t.Errorf("dry run: %d", status)
	}
}
