package upgrade

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestSchemasOfTheReleaseKeepTheirIDs(t *testing.T) {
	testkit.SlowParallel(t)
	for _, program := range []string{"bash", "curl", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			testkit.SkipOrFail(t, "%v", err)
		}
	}
	released := proc.ReleaseBinary(t, "0.3.0")
	c := proc.NewCluster(t, 1)
	c.SetBinary(released)
	c.Start()
	b := c.Broker(1)
	call := func(method, uri, body string) string {
		return e2ekit.AwaitRegistry(t, b, http.StatusOK, method, uri, body)
	}
	const proto3 = `syntax = "proto3"; `
	const event = proto3 + `message Event { map<string, string> labels = 1; /* } */ oneof o { bool b = 2; }
		message Paid { string order = 1; } message Refunded { string order = 1; } }`
	schemas := []struct {
		subject, kind, text string
		normalize           bool
	}{
		{"events-value", "PROTOBUF", event, false},
		{"oneof", "PROTOBUF", proto3 + `message M { oneof o { bool a = 1; } bool b = 2; }`, false},
		{"oneof", "PROTOBUF", proto3 + `message M { bool b = 2; oneof o { bool a = 1; } }`, false},
		{"enum", "PROTOBUF", proto3 + `enum E { Z = 0; B = 2; A = 1; }`, true},
		{"maps", "PROTOBUF", proto3 + `message M { map<bool, N> b = 2; map<bool, N> a = 1; } message N {}`, true},
		{"avro", "AVRO", `{"type":"record","name":"R","doc":"","fields":[]}`, false},
		{"avro", "AVRO", `{"type":"record","name":"R","fields":[]}`, false},
		{"error", "AVRO", `{"type":"error","name":"E","doc":"","fields":[]}`, true},
		{"json", "JSON", `{"type":"number","minimum":1e-05}`, false},
		{"small", "JSON", `{"type":"number","minimum":0.0000001}`, true},
	}
	register := func(subject, kind, text string, normalize bool) string {
		return call("POST", fmt.Sprintf("/subjects/%s/versions?normalize=%v", subject, normalize),
			fmt.Sprintf(`{"schemaType":%q,"schema":%q}`, kind, text))
	}
	registerAll := func() (acks string) {
		for _, s := range schemas {
			acks += register(s.subject, s.kind, s.text, s.normalize) + "\n"
		}
		return acks + call("GET", "/schemas?deleted=true&subjectPrefix=:*:", "")
	}
	register(":.other:gone", "PROTOBUF", event, true)
	call("DELETE", "/subjects/:.other:gone", "")
	before := registerAll()

	page, err := os.ReadFile("../../../CHANGELOG.md")
	_, section, _ := strings.Cut(string(page), "\n#### Nested Protobuf messages written by 0.3.0\n")
	blocks := regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllStringSubmatch(section, -1)
	if len(blocks) != 2 {
		t.Fatal(blocks, err)
	}
	here := strings.NewReplacer("localhost:9644", b.HTTP, "./earlier-kctl", released)
	if got := c.MustShell(here.Replace(blocks[0][1])); got != "1\t:.other:gone\t1\n1\tevents-value\t1\n" {
		t.Errorf("the page lists\n%s", got)
	}

	c.Upgrade()
	after := registerAll()
	// The only difference is that the response for the event has a warning.
	warning := regexp.MustCompile(`,"warnings":\["[^"]*Python[^"]*Event\.Paid[^"]*"\]`).FindString(after)
	e2ekit.RequireText(t, warning, "Event.Paid")
	if after = strings.Replace(after, warning, "", 1); after != before {
		t.Errorf("the registry responds with\n%s\ninstead of\n%s", after, before)
	}

	c.MustKctl("topic", "create", "events", "-p", "6")
	// Only the offsets 100 to 249 of partition 2 are miscounted. All are meant as Event.Paid.
	const key = `{"id": 9007199254740993, "p":1.50}`
	produce := func(binary, flags string) {
		c.MustShell(`echo '{"order":"o"}' | ` + binary + ` produce events --value-schema latest --message Event.Paid ` +
			`-H h=1.50 -k '` + key + `' ` + flags)
	}
	produce(proc.Binary(t), "-p 2 --repeat 100")
	produce(released, "-p 2 --repeat 150")
	produce(proc.Binary(t), "-p 2")
	produce(proc.Binary(t), "-p 5")

	c.MustShell("bash <<'END'\n" + here.Replace(blocks[1][1]) + "END")
	read := func(topic, flags string) string {
		return c.MustShell("kctl consume " + topic + " -s start --exit " + flags + " | sort")
	}
	for topic, want := range map[string]int{"events": 102, "events-corrected": 252} {
		if got := strings.Count(read(topic, "--decode -o jsonl"), "Event.Paid"); got != want {
			t.Errorf("%s has %d records of Event.Paid, want %d", topic, got, want)
		}
	}
	const rest = `-f '%p %o %d %k %h{%k=%v}\n'`
	if got, want := read("events-corrected", rest), read("events", rest); got != want {
		t.Errorf("the copy has\n%.200s\nin place of\n%.200s", got, want)
	}
}
