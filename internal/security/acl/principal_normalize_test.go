package acl

import (
	"cmp"
	"testing"
)

func TestNormalizePrincipal(t *testing.T) {
	for given, want := range map[string]string{
		"User:ann ": "User:ann", "User:ann\r": "User:ann", "User:\ufeffann": "User:ann", " Group: a": "Group:a",
		"User:CN=x, O=Acme": "User:CN=x,O=Acme", "User:CN = x, O = A B": "User:CN=x,O=A B",
		`User:CN=x,O=Acme\, A=1`: "", "User:Doe, Ann": "", "User:*": "", "Group:CN=x, O=y": "",
	} {
		if got := NormalizePrincipal(given); got != cmp.Or(want, given) {
			t.Errorf("%q: got %q", given, got)
		}
	}
}
