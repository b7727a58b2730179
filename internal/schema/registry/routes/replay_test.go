package routes

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema/registry/state"
)

func TestRecordEncodingMatchesConfluent(t *testing.T) {
	r := newRegistry(t)
	r.register("p", body(`"int"`), 1, 1)
	r.register(":.c:%3C%E2%80%A8%22", body(`"long"`, refs("n", ":.:p", 1), `"metadata":{"sensitive":["x"]}`), 1, 1)
	r.register("s", body(`"string"`), 1, 2)
	for _, line := range []string{
		`PUT /config {"compatibility":"FULL"}`, `PUT /mode/s {"mode":"READWRITE"}`, "DELETE /subjects/s",
		"DELETE /subjects/s?permanent=true",
	} {
		r.want(line, "…")
	}
	var got strings.Builder
	for _, record := range r.log {
		fmt.Fprintf(&got, "%s=%s\n", record.Key, record.Value)
	}
	want := `{"keytype":"SCHEMA","subject":"p","version":1,"magic":1}=` +
		`{"subject":"p","version":1,"id":1,"schemaType":"AVRO","schema":"\"int\"","deleted":false}
{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}={"tenant":"default","context":".c"}
{"keytype":"SCHEMA","subject":":.c:<` + "\u2028" + `\"","version":1,"magic":1}=` +
		`{"subject":":.c:<\u2028\"","version":1,"id":1,"schemaType":"AVRO",` +
		`"references":[{"name":"n","subject":":.:p","version":1}],"metadata":{"sensitive":["x"]},` +
		`"schema":"\"long\"","deleted":false}
{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}=` +
		`{"subject":"s","version":1,"id":2,"schemaType":"AVRO","schema":"\"string\"","deleted":false}
{"keytype":"CONFIG","magic":0}={"compatibilityLevel":"FULL"}
{"keytype":"MODE","subject":"s","magic":0}={"subject":"s","mode":"READWRITE"}
{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}={"subject":"s","version":1}
{"keytype":"NOOP","magic":0}={"highestIds":{".":2,".c":1}}
{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}=
{"keytype":"MODE","subject":"s","magic":0}=
`
	if got.String() != want {
		t.Errorf("got\n%swant\n%s", got.String(), want)
	}
}

func TestAnIDIsNotReusedAfterCompaction(t *testing.T) {
	r := newRegistry(t)
	for _, subject := range []string{"s", ":.c:s"} {
		r.register(subject, v1, 1, 1)
		r.want("DELETE /subjects/"+subject, "[1]")
		r.want("DELETE /subjects/"+subject+"?permanent=true", "[1]")
	}
	r.compact(len(r.log))
	r.register("s", v2, 1, 2)
	r.register(":.c:s", v2, 1, 2)
	r.append(r.state.SkipIDs(1<<31 - 1)...)
	r.want("POST /subjects/s/versions "+v3, "E42205 run out of schema ids")
}

func TestDeletionTombstonesEveryKeyEncoding(t *testing.T) {
	r := newRegistry(t)
	r.appendForeignSchema("s", 1, 1, `"int"`)
	r.appendForeign(`{"subject":"s","version":1,"magic":1,"keytype":"SCHEMA"}`, `{"id":1,"schema":"\"int\""}`)
	r.appendForeign(`{"subject":null,"magic":0,"keytype":"CONFIG"}`, `{"compatibilityLevel":"NONE"}`)
	r.appendForeign(`{"keytype":"SCHEMA","subject":"s","version":2}`, `{"id":"two"}`)
	r.appendForeign(`{"keytype":"EXPORTER"}`, `{}`)
	if got := r.state.Counts(); got != (state.Counts{Subjects: 1, Versions: 1, Bytes: 6, Skipped: 2}) {
		t.Errorf("counts are %+v", got)
	}
	r.appendForeign(`{"keytype":"DELETE_SUBJECT","seq":5,"node":0,"subject":"s","magic":0}`, `{"subject":"s"}`)
	r.want("DELETE /subjects/s/versions/1?permanent=true", "1")
	r.want("DELETE /config", `{"compatibilityLevel":"NONE"}`)
	r.compact(len(r.log))
	r.want("GET /subjects?deleted=true", "[]")
	r.want("GET /config", `{"compatibilityLevel":"BACKWARD"}`)
}

func TestFirstSchemaWinsIDConflict(t *testing.T) {
	r := newRegistry(t)
	r.appendForeignSchema("first", 1, 1, `"int"`)
	r.appendForeignSchema("a-rival", 1, 1, `"string"`)
	r.appendForeignSchema("third", 1, 1, `"int"`)
	r.appendForeignSchema("first", 1, 1, `"long"`) // it has lost the race for that version
	for _, line := range []string{
		"DELETE /subjects/first/versions/1", "POST /subjects/first/versions " + body(`"int"`),
		"DELETE /subjects/third", "DELETE /subjects/third?permanent=true", "DELETE /subjects/first/versions/2",
	} {
		r.want(line, "…")
		r.want("GET /schemas/ids/1/schema", `"int"`)
		r.compact(len(r.log))
		r.want("GET /schemas/ids/1/schema?subject=a-rival", `"int"`)
	}
	r.want("GET /subjects/a-rival/versions/1/schema", `"string"`)
	r.register("new", body(`"string"`), 1, 2)
}

var historySubjects = []string{"a", "b", "cleared", ":.c:a"}

// randomCall returns a random change. It uses few subjects and schemas, so that changes often
// collide.
func randomCall(random *rand.Rand) string {
	pick := func(texts ...string) string { return texts[random.IntN(len(texts))] }
	subject, version := pick(historySubjects...), pick("1", "2", "3", "4", "latest")
	text := pick(record("R"), record("R", "a:int=0"), record("R", "b:int=0"), record("R", "c:int"))
	switch n := random.IntN(20); {
	case n < 6:
		return "POST /subjects/" + subject + "/versions " +
			body(text, `"metadata":`+pick("null", "null", `{"sensitive":["x"]}`))
	case n < 7:
		return "POST /subjects/" + subject + "/versions " + body(record("W", "r:R"), refs("R", pick("a", "b"), -1))
	case n < 9:
		return "POST /subjects/" + subject + "/versions " +
			body(text, fmt.Sprintf(`"id":%d,"version":%d`, 1+random.IntN(9), random.IntN(5)))
	case n < 13:
		return "DELETE /subjects/" + subject + "/versions/" + version + pick("", "?permanent=true")
	case n < 16:
		return "DELETE /subjects/" + subject + pick("", "?permanent=true")
	case n < 17:
		return "PUT /mode/" + subject + `?force=true {"mode":"` + pick("IMPORT", "READWRITE", "READONLY") + `"}`
	case n < 18:
		return "PUT /config/" + subject + " " + pick(`{"compatibility":"NONE"}`, `{"alias":"a"}`, `{"normalize":true}`)
	}
	return "DELETE /" + pick("config", "mode", "mode") + "/" + subject
}

// dumpAll returns the API's responses for all subjects and ids that the random histories use.
func (r *registry) dumpAll() string {
	paths := []string{"/schemas?subjectPrefix=:*:&deleted=true", "/subjects", "/contexts"}
	for _, subject := range historySubjects {
		paths = append(paths, "/config/"+subject, "/mode/"+subject, "/subjects/"+subject+"/versions/1/referencedby")
	}
	for id := range 12 {
		paths = append(paths, fmt.Sprint("/schemas/ids/", id), fmt.Sprint("/contexts/.c/schemas/ids/", id))
	}
	var all strings.Builder
	for _, path := range paths {
		fmt.Fprintf(&all, "%s %s\n", path, r.call("GET "+path).Body)
	}
	return all.String()
}

// Two registries get the same calls. One of them is occasionally compacted and restarted, and
// retries its changes. Both start with records left by other registries.
func TestRandomHistoriesSurviveCompaction(t *testing.T) {
	histories := uint64(100)
	if testing.Short() {
		histories = 20
	}
	for seed := range histories {
		random := rand.New(rand.NewPCG(seed, 0))
		steady, compacted := newRegistry(t), newRegistry(t)
		compacted.retryWrites = true
		for _, r := range []*registry{steady, compacted} {
			r.appendForeignSchema("a", 1, 1, record("R"))
			r.appendForeignSchema("b", 1, 1, record("R", "a:int=0"))
			r.appendForeignSchema("cleared", 1, 2, record("R", "b:int=0"))
			r.appendForeignSchema("cleared", 2, 3, record("R", "c:int"))
			r.appendForeign(`{"keytype":"DELETE_SUBJECT","subject":"cleared","magic":0}`, `{"subject":"cleared","version":2}`)
			r.appendForeign(`{"keytype":"CLEAR_SUBJECT","subject":"cleared","magic":0}`, `{"subject":"cleared"}`)
		}
		var history []string
		given := map[string]string{} // the GUID for each context and id
		for range 100 {
			line := randomCall(random)
			history = append(history, line)
			records := len(steady.log)
			want, got := steady.call(line), compacted.call(line)
			var v state.Version
			if json.Unmarshal(want.Body, &v) == nil && v.ID > 0 && len(steady.log) > records {
				id := fmt.Sprint(strings.HasPrefix(v.Subject, ":"), v.ID)
				if old, ok := given[id]; ok && old != v.GUID && !strings.Contains(line, `"id":`) && v.ID > 1 {
					t.Fatalf("seed %d: id %d got a second schema:\n%s", seed, v.ID, strings.Join(history, "\n"))
				}
				given[id] = v.GUID
			}
			if random.IntN(8) == 0 {
				compacted.compact(min(random.IntN(2*len(compacted.log)+1), len(compacted.log)))
				want.Body, got.Body = append(want.Body, steady.dumpAll()...), append(got.Body, compacted.dumpAll()...)
			}
			if string(got.Body) != string(want.Body) {
				t.Fatalf("seed %d:\n%s\n got %s\nwant %s", seed, strings.Join(history, "\n"), got.Body, want.Body)
			}
		}
	}
}

// FuzzReplay takes lines that are calls, or "key=value" records of another registry. Nothing may
// panic or return an internal error, and the responses must be the same after a restart.
func FuzzReplay(f *testing.F) {
	for seed := range uint64(4) {
		random, r := rand.New(rand.NewPCG(seed, 1)), newRegistry(f)
		for range 12 {
			r.call(randomCall(random))
		}
		lines := []string{`{"keytype":"CLEAR_SUBJECT","subject":""}={}`, `{"keytype":"SCHEMA","subject":"b","version":1}=` +
			`{"id":3,"schema":"\"R\"",` + refs("R", "b", 1) + "}"}
		for _, record := range r.log {
			lines = append(lines, string(record.Key)+"="+string(record.Value), randomCall(random))
		}
		f.Add(strings.Join(lines, "\n"))
	}
	f.Fuzz(func(t *testing.T, input string) {
		r := newRegistry(t)
		for line := range strings.SplitSeq(input, "\n") {
			key, value, _ := strings.Cut(line, "=")
			if strings.HasPrefix(line, "{") {
				r.appendForeign(key, value)
			} else if a := r.call(line); a.Status >= 500 {
				t.Fatalf("%s: %s", line, a.Body)
			}
		}
		want := r.dumpAll()
		r.compact(0)
		if r.dumpAll() != want {
			t.Fatalf("after a restart:\n%s\nbefore:\n%s", r.dumpAll(), want)
		}
	})
}

// The file contains a topic that Confluent's registry wrote, and the responses that it then
// returned.
func TestResponsesMatchConfluentForItsTopic(t *testing.T) {
	text, err := os.ReadFile("testdata/schema_topic.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	r, calls := newRegistry(t), 0
	for line := range strings.Lines(string(text)) {
		var row struct {
			Key, Value, Path string
			Body             json.RawMessage
			Status           int
			Answer           any
		}
		if err := json.Unmarshal([]byte(line), &row); err != nil {
			t.Fatal(err)
		}
		if row.Key != "" {
			r.appendForeign(row.Key, row.Value)
			continue
		}
		calls++
		a := r.call(map[bool]string{false: "GET ", true: "POST "}[row.Body != nil] + row.Path + " " + string(row.Body))
		var got any
		err := json.Unmarshal(a.Body, &got)
		if fields, ok := got.(map[string]any); ok { // compare only the fields that the row lists
			for name := range fields {
				if want, _ := row.Answer.(map[string]any); want[name] == nil {
					delete(fields, name)
				}
			}
		}
		if err != nil || a.Status != row.Status || !reflect.DeepEqual(got, row.Answer) {
			t.Errorf("%s: got %d %s, want %d %v", row.Path, a.Status, a.Body, row.Status, row.Answer)
		}
	}
	if calls == 0 || r.state.Counts().Skipped > 0 {
		t.Errorf("%d calls, and %+v", calls, r.state.Counts())
	}
}
