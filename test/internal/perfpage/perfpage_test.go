package perfpage

import "testing"

func TestPageWithoutAnEndMarkerIsLeftAlone(t *testing.T) {
	for _, rest := range []string{"", Start("b") + End} {
		if page, err := replaceBlock(Start("a")+"prose\n"+rest, "a", "new\n"); err == nil {
			t.Errorf("the prose is overwritten: %q", page)
		}
	}
}
