package routes

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// reprintedSchema is a schema that was sent to Confluent's registry, and the text that it stores for it.
type reprintedSchema struct {
	Why, Sent, Stored string
	Normalize         bool
}

func confluentProtobufCases(t *testing.T) (all []reprintedSchema) {
	text, err := os.ReadFile("../../proto/testdata/confluent.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var p reprintedSchema
		if err := json.Unmarshal([]byte(line), &p); err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	return all
}

const asProtobuf = `"schemaType":"PROTOBUF"`

func TestProtobufLookupMatchesConfluentStoredText(t *testing.T) {
	for _, p := range confluentProtobufCases(t) {
		t.Run(fmt.Sprint(p.Why, " ", p.Normalize), func(t *testing.T) {
			r, subject := newRegistry(t), fmt.Sprint("s?normalize=", p.Normalize)
			r.want(`PUT /mode {"mode":"IMPORT"}`, "…")
			r.register("s", body(p.Stored, asProtobuf, `"id":7`), 1, 7)
			r.want("POST /subjects/"+subject+" "+body(p.Sent, asProtobuf), `…"id":7,…`)
			r.register(subject, body(p.Sent, asProtobuf), 1, 7)
		})
	}
}

func TestEquivalentProtobufTextsKeepTheirImportedIDs(t *testing.T) {
	r := newRegistry(t)
	r.want(`PUT /mode {"mode":"IMPORT"}`, "…")
	all := slices.DeleteFunc(confluentProtobufCases(t), func(p reprintedSchema) bool { return p.Normalize })
	for i, p := range all {
		r.register("s", body(p.Stored, asProtobuf, fmt.Sprint(`"id":`, i+1)), i+1, i+1)
	}
	for i, p := range all {
		r.register("s", body(p.Sent, asProtobuf), i+1, i+1)
	}
}

func TestDifferentMessageIndexesGetDifferentID(t *testing.T) {
	const entry = `repeated AEntry a = 1; message AEntry { option map_entry = true; bool key = 1; bool value = 2; }`
	implied := proto(`message M { map<bool, bool> a = 1; message N {} }`)
	before, after := proto(`message M {`+entry+`message N {} }`), proto(`message M { message N {}`+entry+`}`)
	r := newRegistry(t)
	r.register("text", implied, 1, 1)
	r.want("POST /subjects/text "+before, "E40403")
	r.register("text", after, 1, 1)
	r.register("text?normalize=true", before, 1, 1)

	r.register("java", before, 1, 2)
	r.want("POST /subjects/java "+implied, "E40403")
	r.want("POST /subjects/java?normalize=true "+before, "E40403")
	r.want(`PUT /config/java {"compatibility":"FULL"}`, "…")
	r.register("java?normalize=true", before, 2, 1)
}

func TestRegistrationWarnsOfMessageIndexMismatch(t *testing.T) {
	const entry = `repeated AEntry a = 1; message AEntry { option map_entry = true; bool key = 1; bool value = 2; }`
	for i, c := range [][3]string{ // the subject, the content of the message, the warning
		{"s", `map<bool, bool> a = 1; message N {}`, "Python…M.N "},
		{"s", entry + `message N {}`, "JavaScript…M.N "},
		{"s?normalize=true", entry + `message N {}`, "Python…M.N "},
		{"s", `message N { message A {} map<bool, bool> a = 1; message B {} }`, "Python…M.N.B "},
		{"s", `message N {} map<bool, bool> a = 1;`, ""},
		{"s", `message N {}` + entry, ""},
	} {
		r, text := newRegistry(t), proto("message M {"+c[1]+"} message Other {}")
		r.register(c[0], text, 1, 1)
		r.register(c[0], text, 1, 1)
		if c[2] == "" && len(r.warned) > 0 || c[2] != "" && len(r.warned) != 1 {
			t.Errorf("case %d: the log has %q", i, r.warned)
		}
		if c[2] != "" {
			r.want("POST /subjects/s/versions"+strings.TrimPrefix(c[0], "s")+" "+text, `…"warnings":["…`+c[2]+"…")
		}
	}
}
