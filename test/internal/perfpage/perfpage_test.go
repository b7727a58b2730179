package perfpage

import "testing"

func TestPageWithoutAnEndMarkerIsLeftAlone(t *testing.T) {
	for _, rest := range []string{"", BlockStartMarker("b") + BlockEndMarker} {
		if page, err := replaceBlock(BlockStartMarker("a")+"prose\n"+rest, "a", "new\n"); err == nil {
			t.Errorf("the prose is overwritten: %q", page)
		}
	}
}

func TestOnlyTheNamedBlockChangesAndANewOneComesLast(t *testing.T) {
	other := BlockStartMarker("ab") + "kept\n" + BlockEndMarker + "text\n"
	for before, want := range map[string]string{
		other + BlockStartMarker("a") + "old\n" + BlockEndMarker + "more\n": other + BlockStartMarker("a") + "\nnew\n\n" + BlockEndMarker + "more\n",
		other: other + "\n" + BlockStartMarker("a") + "\nnew\n\n" + BlockEndMarker,
	} {
		if got, err := replaceBlock(before, "a", "new\n"); got != want || err != nil {
			t.Errorf("%v, and the page:\n%s", err, got)
		}
	}
}
