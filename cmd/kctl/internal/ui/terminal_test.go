package ui

import "testing"

func TestWrappedAdviceCommandsCanBePasted(t *testing.T) {
	for fix, want := range map[string]string{
		"start it, or else wait until it is back": "> start it, or else wait until\n  it is back",
		"if it is lost: `kctl topic delete t`.":   "> if it is lost:\n  `kctl topic delete t`.",
		"kctl config set topic t retention.ms=1":  "> kctl config set topic t \\\n  retention.ms=1",
		"run `kctl storage repair '/it'\\''s  a b' --yes` once": "> run\n  `kctl storage repair \\\n" +
			"  '/it'\\''s  a b' --yes`\n  once",
	} {
		if got := WrapAdvice("> ", fix, 30); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}
