package proto

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

// recording is the recorded output of the ProtobufSchema class of Confluent 8.3.1 for one test
// schema.
type recording struct {
	Why, Sent string
	Normalize bool
	Stored    string           // canonicalString, after normalize if that is set
	Positions map[string][]int // toMessageName of the stored text
}

func eachRecording(t *testing.T, test func(*testing.T, recording)) {
	for line := range strings.Lines(read(t, "confluent.jsonl")) {
		var r recording
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatal(err)
		}
		t.Run(fmt.Sprint(r.Why, " ", r.Normalize), func(t *testing.T) { test(t, r) })
	}
}

func TestMessageIndexesMatchJava(t *testing.T) {
	eachRecording(t, func(t *testing.T, r recording) {
		form := map[bool]schema.TextForm{true: schema.TextFormNormalized}[r.Normalize]
		for _, text := range []string{r.Stored, mustParse(t, r.Sent).Text(form)} {
			s := mustParse(t, text)
			for name, path := range r.Positions {
				written, err := s.(*parsed).pathOf(name)
				if got := s.RecordName(path); got != name || !slices.Equal(written, path) {
					t.Errorf("%s is at %v, but that is read as %s, and it is written as %v, %v", name, path, got, written, err)
				}
				m := &messageProto{NestedType: serialized(t, s).MessageType}
				for _, i := range path {
					m = m.NestedType[i]
				}
				if !strings.HasSuffix("."+name, "."+m.GetName()) {
					t.Errorf("the descriptor has %s in the place of %s", m.GetName(), name)
				}
			}
		}
	})
}

func TestPythonAndJavaScriptMessageIndexesResolve(t *testing.T) {
	const nested = `message A { bool a = 1; } message B { bool b = 2; } }`
	implied := mustParse(t, proto3+`message M { map<bool, bool> m = 1;`+nested)
	written := mustParse(t, proto3+`message M { repeated MEntry m = 1;
message MEntry { option map_entry = true; bool key = 1; bool value = 2; }`+nested)
	if err := implied.Validate(schema.Payload{MessagePath: []int{0, 2}, Bytes: []byte{16, 1}}); err != nil {
		t.Errorf("B as Python counts it: %v", err)
	}
	if err := written.Validate(schema.Payload{MessagePath: []int{0, 0}, Bytes: []byte{8, 1}}); err != nil {
		t.Errorf("A as JavaScript counts it: %v", err)
	}
	wantError(t, implied.Validate(schema.Payload{MessagePath: []int{0, 1}, Bytes: []byte{8, 1}}), "p.M.B: the schema has no")
}
