package perfpage

import "testing"

func TestPageWithoutAnEndMarkerIsLeftAlone(t *testing.T) {
	for _, rest := range []string{"", StartMarker("b") + EndMarker} {
		if page, err := replaceBlock(StartMarker("a")+"prose\n"+rest, "a", "new\n"); err == nil {
			t.Errorf("the prose is overwritten: %q", page)
		}
	}
}

func TestOnlyTheNamedBlockChangesAndANewOneComesLast(t *testing.T) {
	other := StartMarker("ab") + "kept\n" + EndMarker + "text\n"
	for before, want := range map[string]string{
		other + StartMarker("a") + "old\n" + EndMarker + "more\n": other + StartMarker("a") + "\nnew\n\n" + EndMarker + "more\n",
		other: other + "\n" + StartMarker("a") + "\nnew\n\n" + EndMarker,
	} {
		if got, err := replaceBlock(before, "a", "new\n"); got != want || err != nil {
			t.Errorf("%v, and the page:\n%s", err, got)
		}
	}
}
