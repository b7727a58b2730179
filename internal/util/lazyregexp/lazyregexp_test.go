package lazyregexp

import (
	"strings"
	"testing"
)

func TestCompileBoundedRejectsExpensiveExpressions(t *testing.T) {
	for _, c := range []struct{ name, expr, rejection string }{
		{"ordinary", `orders-\pL+-[0-9]{1,3}`, ""},
		{"a long list", strings.Repeat("payments.eu.settled|", 1000) + "x", ""},
		{"repetitions", strings.Repeat("a{1000}", 101), "repetitions"},
		{"classes", strings.Repeat(`\pL`, 101), "Unicode classes"},
		{"length", strings.Repeat("(?:)", 50_001), "longer"},
		{"syntax", "(", "missing closing"},
	} {
		_, err := CompileBounded(c.expr)
		if (err == nil) != (c.rejection == "") || err != nil && !strings.Contains(err.Error(), c.rejection) {
			t.Errorf("%s: %v, want %q", c.name, err, c.rejection)
		}
	}
}
