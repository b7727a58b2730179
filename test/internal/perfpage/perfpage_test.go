package perfpage

import "testing"

func TestPageWithoutAnEndMarkerIsLeftAlone(t *testing.T) {
	for _, rest := range []string{"", Start("b") + End} {
		if page, err := replaceBlock(Start("a")+"prose\n"+rest, "a", "new\n"); err == nil {
			t.Errorf("the prose is overwritten: %q", page)
		}
	}
}

func TestOnlyTheNamedBlockChangesAndANewOneComesLast(t *testing.T) {
	other := Start("ab") + "kept\n" + End + "text\n"
	for before, want := range map[string]string{
		other + Start("a") + "old\n" + End + "more\n": other + Start("a") + "\nnew\n\n" + End + "more\n",
		other: other + "\n" + Start("a") + "\nnew\n\n" + End,
	} {
		if got, err := replaceBlock(before, "a", "new\n"); got != want || err != nil {
			t.Errorf("%v, and the page:\n%s", err, got)
		}
	}
}
