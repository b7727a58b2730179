package rest

import "testing"

func TestAMisspeltValueIsNoTombstone(t *testing.T) {
	q := requestV2{format: formatJSON, partition: -1}
	if r, err := q.record([]byte(`{"key":"k","vaule":1}`), nil); err == nil {
		t.Errorf("it is written with the value %q", r.Value)
	}
	if r, err := q.record([]byte(`{"key":"k","value":{"vaule":1}}`), nil); err != nil || r.Value == nil {
		t.Errorf("the fields of a value are the user's: %v", err)
	}
}
