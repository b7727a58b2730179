package internal_test

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/helpcmd"
)

func TestRoffTextEscapesSpecialCharacters(t *testing.T) {
	for in, want := range map[string]string{
		`a\b`: `a\(rsb`, ".x": `\&.x`, "'x": `\&'x`, "a-b `C`": `a\-b C`, "two\nlines": "two lines",
	} {
		if got := helpcmd.EscapeRoff(in); got != want {
			t.Errorf("%q becomes %q, want %q", in, got, want)
		}
	}
}
