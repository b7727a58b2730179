package textfile

import "testing"

func TestEscapeFormula(t *testing.T) {
	for text, want := range map[string]string{
		"=1+2": "'=1+2", "-1+2": "'-1+2", "-1\n=2": "'-1\n'=2", " \"@a": " \"'@a", "a;＝b": "a;'＝b", "=\xff": "'=\xff",
		"-1": "-1", "-0.5": "-0.5", "a-b": "a-b", "": "",
	} {
		if got := EscapeCSVFormula(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}
