package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

// arrangeSchemas gives an example the subject orders-value, and removes all subjects afterwards.
func (e *examples) arrangeSchemas(has func(pattern string) bool) (undo func()) {
	remove := func() {
		for _, subject := range []string{"refunds-value", "orders-value"} {
			for _, step := range []string{"", " --permanent"} {
				execute(e.T, "", e.argv("schema delete --yes "+subject+step)...) // if it exists
			}
		}
	}
	remove()
	e.expect("schema mode orders-value --set IMPORT", 0)
	e.expect("schema register orders-value --id 1 --version 1 -f "+filepath.Join(e.dir, "order.avsc"), 0)
	e.expect("schema mode orders-value --reset", 0)
	if has(`--permanent`) {
		e.expect("schema delete orders-value --yes", 0)
	}
	return func() {
		e.expect("schema adopt", 0)
		e.expect("schema mode orders-value --reset", 0)
		remove()
	}
}

func orderSchema(moreFields string) string {
	return `{"type":"record","name":"shop.Order","fields":[{"name":"id","type":"long"}` + moreFields + `]}`
}

func TestSchemaCommands(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, karsttest.Setting("karst.http.addr", "127.0.0.1:0"),
		karsttest.Setting("karst.console", "true"))
	w, url := newHarness(t, b.Bootstrap()[0]), "http://"+b.Broker().HTTPAddr()+"/registry"
	// api returns what a third-party client sees.
	api := func(path, want string) {
		t.Helper()
		resp, err := http.Get(url + path)
		w.check(err)
		defer func() { _ = resp.Body.Close() }()
		var body json.RawMessage
		w.check(json.NewDecoder(resp.Body).Decode(&body))
		if !strings.Contains(string(body), want) {
			t.Errorf("GET %s: %s, want %s", path, body, want)
		}
	}
	first := w.file(orderSchema(""))
	second := w.file(orderSchema(`,{"name":"note","type":"string","default":""}`))
	broken := w.file(orderSchema(`,{"name":"amount","type":"int"}`))

	w.expect("schema list -o json", 0, `^\[\]`)
	w.expect("schema register orders-value --dry-run -f "+first, 0, "planned")
	w.expect("schema check orders-value -f "+first, 0, "has no versions to compare")
	api("/subjects", "[]")
	w.expect("schema register orders-value -o jsonl "+first, 0, `"version":1,"id":1,"schema_type":"AVRO".*"done"`)
	w.expect("schema register orders-value -f "+first, 0, "unchanged")
	const why = `(?s)READER_FIELD_MISSING_DEFAULT_VALUE.*Order.amount`
	for _, verb := range []string{"register", "register --dry-run", "check", "check -o json --version 1"} {
		w.expect("schema "+verb+" orders-value -f "+broken, exit.PreconditionFailed, why, `(?i)version\s1`)
	}
	w.expect("schema check orders-value -f "+w.file("{\n\"type\":\"record\",\n\"fields\" []}"), exit.Usage, "line 3")
	w.expect("schema check orders-value -f "+second, 0, `compatible with orders-value \(compatibility level BACKWARD\)`)
	w.expect("schema register orders-value -f "+second, 0, "done")
	api("/subjects/orders-value/versions", "[1,2]")
	w.expect("schema list", 0, `orders-value +2 +2 +AVRO +live`, `!orders-value +1`)
	w.expect("schema list --registry "+url+" orders-value", 0, `orders-value +1 +1 +AVRO`, `orders-value +2`)
	w.expect("schema get --id 1", 0, `"name": "Order"`, "!note")
	w.expect("schema get nothing", exit.NotFound)

	// What get prints is the same schema, and with -o json it has its references too.
	refund := w.file(`{"type":"record","name":"Refund","fields":[{"name":"o","type":"shop.Order"}]}`)
	w.expect("schema register refunds-value -f "+refund, exit.Usage, `"shop.Order" is not defined`)
	w.expect("schema register refunds-value --reference shop.Order=orders-value:1 -f "+refund, 0)
	w.expect("schema register orders-value -f "+w.file(w.expect("schema get orders-value", 0)), 0, "unchanged")
	w.expect("schema register refunds-value -f "+w.file(w.expect("schema get refunds-value -o json", 0)), 0, "unchanged")

	sloppy := func(unit string) string {
		return w.file(orderSchema(`,{"name":"t","type":{"type":"long","logicalType":"timestamp-` + unit + `"},"default":""}`))
	}
	w.expect("schema register :.c:times -f "+sloppy("millis"), exit.Usage, "--validate-new-schemas=false")
	w.expect("schema config :.c:times --validate-new-schemas=false -o jsonl", 0, `"validate_new_schemas":false`)
	w.expect("schema register :.c:times -f "+sloppy("millis"), 0, "done")
	w.expect("schema register times --dry-run -f "+sloppy("millis"), exit.Usage) // not "unchanged"
	w.expect("schema check :.c:times -f "+sloppy("micros"), 0, "MEANING_CHANGED at Order.t")
	w.expect("schema check :.c:times -o jsonl -f "+sloppy("micros"), 0, `"warnings":\["MEANING_CHANGED`)
	w.expect("schema delete :.c:times --yes", 0)
	w.expect("schema delete :.c:times --yes --permanent", 0)

	w.expect("schema config orders-value -o jsonl", 0, `"compatibility":"BACKWARD".*"inherited":true`)
	w.expect("schema config orders-value --compatibility none --dry-run", 0, "NONE", "planned")
	api("/config/orders-value", "40408")
	w.expect("schema config orders-value --compatibility none --normalize -o jsonl", 0, `"NONE".*"inherited":false`)
	api("/config/orders-value", `"normalize":true,"compatibilityLevel":"NONE"`)
	w.expect("schema check orders-value -f "+broken, 0, "compatibility is not checked")
	w.expect("schema config --compatibility full-transitive", 0)
	w.expect("schema config orders-value --reset", 0, "FULL_TRANSITIVE")
	w.expect("schema mode orders-value --set readonly", 0, "READONLY")
	api("/mode/orders-value", "READONLY")
	w.expect("schema register orders-value --dry-run -f "+broken, exit.PreconditionFailed, "READONLY mode")
	w.expect("schema delete orders-value --version 2 --dry-run", exit.PreconditionFailed, "READONLY mode")
	w.expect("schema config orders-value --policy lenient --dry-run", exit.PreconditionFailed, "READONLY mode")
	w.expect("schema mode orders-value --reset", 0, "READWRITE")
	w.expect("schema mode orders-value --set import --dry-run", exit.PreconditionFailed, "--force")
	w.expect("schema mode orders --set import --dry-run", 0, "planned")
	w.expect("schema mode moved --set import", 0)
	w.expect("schema register moved --id 70 --version 7 -f "+broken, 0)
	api("/subjects/moved/versions/7", `"id":70`)

	w.expect("schema delete orders-value --dry-run", exit.PreconditionFailed, "referenced by the schema with id 3")
	w.expect("schema delete refunds-value", exit.Usage, "--yes")
	w.expect("schema delete refunds-value --permanent --yes", exit.PreconditionFailed, "without --permanent first")
	w.expect("schema delete orders-value --version latest --dry-run", 0, `orders-value +2 .*planned`)
	api("/subjects/orders-value/versions", "[1,2]")
	w.expect("schema delete orders-value --version latest --yes", 0, `orders-value +2 .*done`)
	w.expect("schema delete refunds-value --yes", 0)
	w.expect("schema list --deleted", 0, `orders-value +1 .*live`, `refunds-value +1 .*deleted`)
	api("/schemas/ids/3", "Refund")
	w.expect("schema delete refunds-value --permanent --yes", 0)
	api("/schemas/ids/3", "40403")

	w.expect("topic delete _schemas --yes", exit.Failed, "kctl schema release")
	w.expect("topic delete _schemas --dry-run", exit.Failed, "kctl schema release")
	w.expect("schema release --dry-run", 0, "planned")
	w.expect("schema adopt", 0, "unchanged")
	w.expect("schema release", 0, "done")
	w.expect("schema register other -f "+first, exit.PreconditionFailed, "kctl schema adopt")
	for _, change := range []string{
		"register other -f " + first, "delete orders-value", "config --compatibility NONE", "mode --set READONLY",
	} {
		w.expect("schema "+change+" --dry-run", exit.PreconditionFailed, "kctl schema adopt")
	}
	w.expect("topic delete _schemas --dry-run", 0, "planned")
	w.expect("schema adopt -o jsonl", 0, `"owned":true,"subjects":2`)
	w.expect("schema register other -f "+first, 0)
}

func TestSchemaFilesAreAcceptedInCommonFormats(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t)
	for typ, text := range map[string]string{
		"AVRO":     "{\"type\": \"enum\", \"name\": \"E\",\n \"doc\": \"Größe\", \"symbols\": [\"A\"]}\n",
		"JSON":     "{\"type\": \"object\",\n \"title\": \"Größe\"}\n",
		"PROTOBUF": "// Größe\nsyntax = \"proto3\";\nmessage M { int32 a = 1; }\n",
	} {
		windows := strings.ReplaceAll(text, "\n", "\r\n")
		wide := "\xff\xfe"
		for _, c := range utf16.Encode([]rune(windows)) {
			wide += string([]byte{byte(c), byte(c >> 8)})
		}
		registryJSON, err := json.Marshal(map[string]any{"id": 9, "schemaType": typ, "schema": text})
		w.check(err)
		w.expect(fmt.Sprint("schema register ", typ, " -f ", w.file("\ufeff"+windows)), 0, "(?i)type +"+typ, "done")
		for _, saved := range []string{text, wide, string(registryJSON)} {
			w.expect(fmt.Sprint("schema register ", typ, " -f ", w.file(saved)), 0, "unchanged")
		}
		w.expect("schema get "+typ, 0, "Größe", "!\r")
		w.expect(fmt.Sprint("schema register ", typ, " -f ", w.file(strings.ReplaceAll(text, "öß", "\xf6\xdf"))),
			exit.Usage, "not UTF-8")
	}
	both := w.file(`{"type":"string"}`)
	w.expect("schema register key -f "+both, exit.Usage, "--type avro")
	w.expect("schema register key --type json -f "+both, 0, "JSON")
	w.expect("schema register key -f "+both, 0, "JSON", "unchanged")
	w.check(os.Rename(both, both+".avsc"))
	w.expect("schema register named -f "+both+".avsc", 0, "AVRO")
	w.expect("schema register key -f "+w.file(" \n"), exit.Usage, "empty")
	w.expect("schema register mails --type json -f "+w.file(`{"format":"email"}`), 0, `"email" is not enforced`)
}

// Other registries truncate the list of schemas, respond to a registration with only the id, and
// run without a broker.
func TestSchemaCommandsOnAnotherRegistry(t *testing.T) {
	t.Parallel()
	version := func(subject string) string {
		return `{"subject":"` + subject + `","version":4,"id":9,"schema":"\"int\""}`
	}
	responses := map[string]string{
		"GET /subjects": `["a","b"]`, "GET /schemas": "[" + version("a") + "]",
		"GET /subjects/b/versions/latest": version("b"), "POST /subjects/b": version("b"),
		"POST /subjects/b/versions": `{"id":9}`,
	}
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, responses[r.Method+" "+r.URL.Path]) // the test sees a failure
	}))
	defer other.Close()
	if got := must(t, "", "schema", "list", "-o", "name", "--registry", other.URL); got != "a\nb\n" {
		t.Errorf("list: %q", got)
	}
	got := must(t, `"int"`, "schema", "register", "b", "-f", "-", "-o", "jsonl", "--registry", other.URL)
	if !strings.Contains(got, `"subject":"b","version":4,"id":9,"schema_type":"AVRO"`) {
		t.Errorf("register: %s", got)
	}
}
