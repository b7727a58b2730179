package humanize

import (
	"os/exec"
	"strings"
	"testing"
)

func TestShellQuoteRoundTripsThroughShell(t *testing.T) {
	for _, name := range []string{"a", "", "a;echo hi", "it's", "$HOME", "a`echo hi`", "a\nb", "*", "~", `a\`, "\xff"} {
		word := ShellQuote(name)
		out, err := exec.CommandContext(t.Context(), "bash", "-c", "printf '[%s]' "+word).Output()
		if string(out) != "["+name+"]" || strings.ContainsAny(word, "`\n") {
			t.Errorf("%q as %s: %q, %v", name, word, out, err)
		}
	}
}
