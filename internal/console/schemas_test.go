package console_test

import (
	"encoding/base64"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

func TestConsoleManagesSchemas(t *testing.T) {
	t.Parallel()
	u := newUser(t, karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...))
	const subject = "/schemas/subject?name=t-value"
	shows := func(status int, path string, form url.Values, patterns ...string) {
		t.Helper()
		encoded := ""
		if form != nil {
			encoded = u.signed(form.Encode())
		}
		got, body := u.send(path, encoded)
		for _, p := range patterns {
			if pattern, negated := strings.CutPrefix(p, "!"); regexp.MustCompile(pattern).MatchString(body) == negated {
				t.Errorf("%s %v: want %s in\n%s", path, form, p, body)
			}
		}
		if got != status {
			t.Fatalf("%s %v: status %d, want %d: %s", path, form, got, status, submatches(`class="note bad"(.*\n.*)`, body))
		}
	}
	order := func(more string) url.Values {
		return url.Values{"do": {"New version"}, "type": {"Detect"}, "schema": {
			`{"type":"record","name":"Order","fields":[` + "\r\n" + `{"name":"id","type":"long"}` + more + `]}`,
		}}
	}
	with := func(form url.Values, pairs ...string) url.Values {
		for i := 0; i < len(pairs); i += 2 {
			form.Set(pairs[i], pairs[i+1])
		}
		return form
	}
	const note, amount = `,{"name":"note","type":"string","default":""}`, `,{"name":"amount","type":"int"}`

	u.await(http.StatusOK, "/schemas", "No schemas are registered yet")
	shows(200, "/schemas", with(order(""), "do", "Register a schema", "subject", "t-value"),
		"Registered version 1 of t-value with id 1", `href="/topic\?name=t"`)
	shows(200, subject, order(""), "already registered as version 1")
	shows(409, subject, order(amount), `not compatible with t-value \(compatibility level BACKWARD\)`,
		"READER_FIELD_MISSING_DEFAULT_VALUE.*Order.amount", `(?s)<textarea.*"amount"`)
	shows(400, subject, order(","), "line 2")
	shows(202, subject, with(order(note), "only_compare", "on"), "is compatible with t-value", "Your changes to version 1",
		`(?s)<textarea.*"note"`)
	shows(200, "/registry/subjects/t-value/versions", nil, `^\[1\]`)
	shows(200, subject, order(note), "Registered version 2", "Changes from version 1 to 2")
	shows(200, subject+"&version=1&against=2", nil, "Changes from version 2 to 1")
	shows(200, "/schemas?id=1&topic=t", nil, "Version 1", "!Changes from")
	shows(200, "/schemas?id=99", nil, "99", "t-value")
	shows(200, "/schemas", nil, `(?s)t-value.*AVRO.*BACKWARD`)
	shows(200, subject+"&format=json", nil, `"schema": ?"\{`)

	// A subject's name may be any text, and the page of a referenced version leads back to it.
	const odd = `<b>/.. %41&x`
	shows(200, "/schemas", url.Values{
		"do": {"Register a schema"}, "subject": {odd}, "schema": {`["null","Order"]`}, "references": {"Order=t-value:1\r\n"},
	}, "Registered version 1 of "+regexp.QuoteMeta(odd), `name=t-value&version=1`)
	shows(200, subject+"&version=1", nil, "Referenced by", `/schemas\?id=3`)
	shows(200, "/schemas?id=3", nil, "kctl schema get '"+regexp.QuoteMeta(odd)+"' --version 1")

	compatibility := func(level string) url.Values {
		return url.Values{"do": {"Set compatibility"}, "level": {level}, "policy": {"STRICT"}}
	}
	shows(200, subject, compatibility("NONE"), "compatibility of t-value is now NONE")
	shows(200, "/registry/config/t-value", nil, `^\{"compatibilityLevel":"NONE"\}`)
	shows(200, "/schemas", compatibility("FULL"), "compatibility of the registry is now FULL")
	shows(200, subject, compatibility("Inherit"), "compatibility of t-value is now FULL")
	shows(200, subject, url.Values{"do": {"Set mode"}, "mode": {"READONLY"}}, "mode of t-value is now READONLY")
	remove := func(what string) url.Values { return url.Values{"do": {"Delete " + what}, "confirm": {"t-value"}} }
	shows(409, subject, remove("version 2"), "(?i)read-?only")
	shows(200, subject, url.Values{"do": {"Set mode"}, "mode": {"Inherit"}}, "now READWRITE")

	shows(409, subject, remove("subject"), "referenced")
	shows(400, subject, with(remove("version 2"), "confirm", "yes"), "Type t-value")
	shows(200, subject, remove("version 2"), "Deleted version 2 of t-value", "This version is deleted")
	shows(409, subject, remove("version 2"), "not currently available") // the page now shows version 1
	shows(200, "/registry/subjects/t-value/versions", nil, `^\[1\]`)
	shows(200, subject, order(strings.Replace(note, "note", "remark", 1)), "Changes from version 1 to 3")
	shows(200, subject+"&version=2", remove("version 2 permanently"), "Permanently deleted version 2")
	shows(404, "/registry/schemas/ids/2", nil)
}

func TestTheRegistrysTopicIsInternal(t *testing.T) {
	t.Parallel()
	u := newUser(t, karsttest.Start(t, append(settings(on, loopback, "karst.registry.topic=own-schemas"),
		karsttest.Topic("_schemas", 1), karsttest.Topic("orders", 1))...))
	u.await(http.StatusOK, "/schemas", "No schemas are registered yet")
	form := url.Values{"do": {"Register a schema"}, "subject": {"s"}, "type": {"Detect"}, "schema": {`"long"`}}
	if status, body := u.send("/schemas", u.signed(form.Encode())); status != http.StatusOK {
		t.Fatal(status, body)
	}
	u.await(http.StatusOK, "/topics?internal=1&format=json", "own-schemas")
	u.await(http.StatusOK, "/topics?internal=1&format=json", "_schemas")
	if _, body := u.send("/topics?format=json", ""); strings.Contains(body, "schemas") {
		t.Errorf("the topics of applications are %s", body)
	}
}

func TestConsoleShowsAndChangesOnlyTheUsersSchemas(t *testing.T) {
	t.Parallel()
	row := permissionRow{permissions: []kmsg.CreateACLsRequestCreation{aclEntry("Describe", "topic", "public")}}
	g := startACLFixture(t, []permissionRow{row})
	reader, _ := row.testUsers()
	as := func(name string, want int, path, form string) string {
		t.Helper()
		if form != "" {
			form = g.signed(form)
		}
		status, body := g.send(path, form, "Authorization",
			"Basic "+base64.StdEncoding.EncodeToString([]byte(name+":secret")))
		if status != want {
			t.Fatalf("%s %s as %s: status %d, want %d: %s", path, form, name, status, want, body)
		}
		return body
	}
	const register, public = "do=Register+a+schema&subject=", "/schemas/subject?name=public-value"
	as("ops", 303, "/schemas", register+`salaries-value&schema={"type":"fixed","name":"Bonus","size":1}`)
	as("ops", 303, "/schemas", register+`public-value&schema="int"`)
	for _, path := range []string{"/schemas", "/schemas?id=1", "/schemas?format=csv", public} {
		body := as(reader, 200, path, "")
		if !strings.Contains(body, "public-value") || strings.Contains(body, "salaries") || strings.Contains(body, "Bonus") {
			t.Errorf("%s: %s", path, body)
		}
	}
	as(reader, 403, "/schemas/subject?name=salaries-value", "")
	as(reader, 403, "/schemas", register+`salaries-value&schema="int"&only_compare=on`)
	as(reader, 403, "/schemas", "do=Set+mode&mode=READONLY")
	as(reader, 202, public, `do=New+version&schema="long"&only_compare=on`)
	as(reader, 403, public, `do=New+version&schema="long"`)
	as(reader, 403, public, "do=Set+compatibility&level=NONE&policy=STRICT")
	as(reader, 403, public, "do=Delete+subject")
	as(reader, 403, public, "do=Delete+subject&confirm=public-value")
}
