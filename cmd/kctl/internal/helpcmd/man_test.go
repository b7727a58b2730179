package helpcmd

import (
	"testing"
)

func TestRoffTakesNoTextForItsOwn(t *testing.T) {
	for in, want := range map[string]string{
		`a\b`: `a\(rsb`, ".x": `\&.x`, "'x": `\&'x`, "a-b `C`": `a\-b C`, "two\nlines": "two lines",
	} {
		if got := RoffText(in); got != want {
			t.Errorf("%q becomes %q, want %q", in, got, want)
		}
	}
}
