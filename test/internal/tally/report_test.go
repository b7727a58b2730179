package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func TestReportPrintsFailuresSkipsAndTotals(t *testing.T) {
	var events bytes.Buffer
	for _, e := range []event{
		{"build-output", "", "", "b.go:1: undefined\n"},
		{"output", "a", "TestGood", "=== RUN TestGood\n"},
		{"output", "a", "TestGood", "chatter\n"},
		{"pass", "a", "TestGood/sub", ""},
		{"pass", "a", "TestGood", ""},
		{"output", "a", "TestBad/sub", "got 1, want 2\n"},
		{"fail", "a", "TestBad/sub", ""},
		{"fail", "a", "TestBad", ""},
		{"output", "a", "TestRoot", "needs root\n"},
		{"skip", "a", "TestRoot", ""},
		{"output", "a", "TestSlow", slowMark + "later\n"},
		{"skip", "a", "TestSlow", ""},
		{"output", "a", "TestHung", "panic: test timed out\n"},
		{"output", "a", "", "FAIL a\n"},
		{"fail", "a", "", ""},
		{"output", "c", "", "? c [no test files]\n"},
		{"skip", "c", "", ""},
	} {
		if err := json.NewEncoder(&events).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	const want = "b.go:1: undefined\ngot 1, want 2\nneeds root\npanic: test timed out\nFAIL a\n" +
		"1 tests passed, 1 failed, 1 skipped, 1 left to `make test-all`\n"
	if err := report(&events, &out); err != nil || out.String() != want {
		t.Errorf("%v:\n%s", err, out.String())
	}
}
