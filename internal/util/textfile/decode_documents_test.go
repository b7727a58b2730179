package textfile

import (
	"fmt"
	"testing"
)

func TestYAMLAnchorIsValidInLaterDocuments(t *testing.T) {
	got := fmt.Sprint(DecodeYAMLDocuments[sample]([]byte("labels: &common {a: b}\n---\nlabels: {<<: *common, c: d}")))
	if want := "[{[] map[a:b]} {[] map[a:b c:d]}] <nil>"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestYAMLErrorsReportLineNumber(t *testing.T) {
	for text, want := range map[string]string{
		"items:\n- name: a\n  count:1\n\n- name: b": "not valid YAML: line 5: could not find expected ':' " +
			"while scanning a simple key that starts on line 3",
		"items:\n- name: \"a\n- name: b\n": "not valid YAML: line 4: found unexpected end of stream " +
			"while scanning a quoted scalar that starts on line 2",
		"items:\n- name: *a": "not valid YAML: line 2: unknown anchor 'a' referenced",
		"labels:\n  <<:":     "not valid YAML: line 2: map merge requires map or sequence of maps as the value",
		"labels:\n  : b":     "line 2: expected a field name, found null",
	} {
		if _, err := DecodeYAMLDocuments[sample]([]byte(text)); fmt.Sprint(err) != want {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}
