package radix

import (
	"slices"
	"testing"
)

func TestUpdatesDoNotModifyOriginalTree(t *testing.T) {
	var none Tree[string]
	keys := []string{"b", "abc", "a"}
	all := WithAll(none, len(keys), func(i int) ([]byte, string) { return []byte(keys[i]), keys[i] })
	changed := With(Without(all, []byte("b")), []byte("a"), "A")
	for tree, want := range map[Tree[string]][]string{none: nil, all: {"a", "abc", "b"}, changed: {"A", "abc"}} {
		if got := slices.Collect(Values(tree)); !slices.Equal(got, want) || Len(tree) != len(want) {
			t.Errorf("%d values %q, want %q", Len(tree), got, want)
		}
	}
	var prefixes []string
	VisitPrefixes(all, []byte("abcd"), func(v string) { prefixes = append(prefixes, v) })
	if _, found := Get(changed, []byte("b")); found || !slices.Equal(prefixes, []string{"a", "abc"}) {
		t.Errorf("a deleted key is found: %v; prefixes %q", found, prefixes)
	}
}

func TestGetDoesNotAllocate(t *testing.T) {
	tree := With(Tree[*int]{}, []byte("key"), new(7))
	if n := testing.AllocsPerRun(10, func() {
		key := [3]byte{'k', 'e', 'y'}
		if v, _ := Get(tree, key[:]); *v != 7 {
			t.Error(*v)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
