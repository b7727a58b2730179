package textfile

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

func FuzzFieldsAgreeWithTheDecoder(f *testing.F) {
	for _, text := range []string{
		`{}`, ` { } `, `{"":""}`, `{"a\"\\":"\\","\u0042" : [ {"x":"}]:,"}, 1 ] , "c":null}` + "\r\n", `{"a":1} {}`, `{"a":`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		got, want := map[string]json.RawMessage{}, map[string]json.RawMessage{}
		err := VisitJSONFields(text, func(name string, value json.RawMessage) error {
			got[name] = value
			return nil
		})
		if err != nil {
			return
		}
		var fields map[string]json.RawMessage
		err = json.Unmarshal(text, &fields)
		for name, value := range fields {
			want[strings.ToLower(name)] = value
		}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("fields %s, want %s: %v", got, want, err)
		}
	})
}
