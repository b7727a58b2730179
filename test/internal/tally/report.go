package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// event is a line of `go test -json`.
type event struct{ Action, Package, Test, Output string }

// slowMark is the prefix of the skip reason from testkit.Slow.
const slowMark = "slow: "

// tally counts top-level tests. It keeps what each has printed until its result is known.
type tally struct {
	out                           io.Writer
	passed, failed, skipped, slow int
	printed                       map[string][]event // by package
}

func report(events io.Reader, out io.Writer) error {
	t := tally{out: out, printed: map[string][]event{}}
	for in := json.NewDecoder(events); ; {
		var e event
		if err := in.Decode(&e); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return fmt.Errorf("read the events: %w", err)
		}
		t.handleEvent(e)
	}
	fmt.Fprintf(out, "%d tests passed, %d failed, %d skipped", t.passed, t.failed, t.skipped)
	if t.slow > 0 {
		fmt.Fprintf(out, ", %d left to `make test-all`", t.slow)
	}
	fmt.Fprintln(out)
	return nil
}

func (t *tally) handleEvent(e event) {
	switch e.Action {
	case "build-output":
		fmt.Fprint(t.out, e.Output)
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") && e.Output != "PASS\n" {
			t.printed[e.Package] = append(t.printed[e.Package], e)
		}
	case "pass", "fail", "skip":
		t.end(e)
	}
}

// end prints or discards a test's output. For a package, it prints all remaining output: the
// package's result, and the output of tests that a panic or a timeout ended.
func (t *tally) end(e event) {
	var text strings.Builder
	t.printed[e.Package] = slices.DeleteFunc(t.printed[e.Package], func(line event) bool {
		own := e.Test == "" || line.Test == e.Test
		if own {
			text.WriteString(line.Output)
		}
		return own
	})
	var uncounted int
	count, show := &t.failed, true
	switch {
	case e.Test == "":
		count, show = &uncounted, e.Action != "skip" // a package without tests
	case e.Action == "pass":
		count, show = &t.passed, false
	case e.Action == "skip" && strings.Contains(text.String(), slowMark):
		count, show = &t.slow, false
	case e.Action == "skip":
		count = &t.skipped
	}
	if !strings.Contains(e.Test, "/") {
		*count++
	}
	if show {
		fmt.Fprint(t.out, text.String())
	}
}
