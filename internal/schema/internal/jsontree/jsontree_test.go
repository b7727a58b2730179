package jsontree

import (
	"math/big"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestPrint(t *testing.T) {
	const text = ` { "b" : [1.50, true, null, {}], "a": "first", "a": "<é\u00e9>\/\n\u001f\"" } `
	v, err := Parse([]byte(text), 3)
	if err != nil {
		t.Fatal(err)
	}
	for style, want := range map[PrintStyle]string{
		StyleAsGiven:   `{"b":[1.50,true,null,{}],"a":"<éé>/\n\u001F\""}`,
		StyleSorted:    `{"a":"<éé>/\n\u001F\"","b":[1.50,true,null,{}]}`,
		StyleCanonical: `{"a":"<éé>/\n\u001F\"","b":[15e-1,true,null,{}]}`,
	} {
		if got := string(v.Append(nil, style)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSyntaxErrorsIncludePosition(t *testing.T) {
	for text, want := range map[string]string{
		"":                        "unexpected end",
		"{\n \"é\": 1,\n}":        "line 3, column 1",
		`{"é" 1}`:                 "at column 6",
		"1 2":                     "after top-level value",
		"\"\xff\"":                "not UTF-8",
		`["]]\"", [[1]]]`:         "deeper than 2",
		strings.Repeat("1", 2001): "more than 2000 digits",
	} {
		if _, err := Parse([]byte(text), 2); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.20q: %v, want %q", text, err, want)
		}
	}
}

func TestDecimalsAreExact(t *testing.T) {
	number := rapid.StringMatching(`-?(0|[1-9][0-5]{0,2})(\.[0125]{1,3})?([eE][-+]?[0-3])?`)
	rapid.Check(t, func(t *rapid.T) {
		a, b := number.Draw(t, "a"), number.Draw(t, "b")
		x, y := (&Value{Text: a}).Decimal(), (&Value{Text: b}).Decimal()
		p, _ := new(big.Rat).SetString(a)
		q, _ := new(big.Rat).SetString(b)
		if x.Compare(y) != p.Cmp(q) || x.IsInteger() != p.IsInt() || (x == y) != (p.Cmp(q) == 0) {
			t.Fatalf("%v, %v", x, y)
		}
		if q.Sign() != 0 && x.IsMultipleOf(y) != new(big.Rat).Quo(p, q).IsInt() {
			t.Fatalf("multiple: %v, %v", x, y)
		}
	})
	huge := (&Value{Text: "1e99999999999999999999"}).Decimal()
	if _, ok := huge.ScaleToBigInt(0, 19); ok || !huge.IsMultipleOf((&Value{Text: "0.125"}).Decimal()) {
		t.Errorf("%v", huge)
	}
}
