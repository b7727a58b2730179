package radix

import (
	"slices"
	"testing"
)

func TestChangesLeaveTheOriginalAlone(t *testing.T) {
	var none Tree[string]
	keys := []string{"b", "abc", "a"}
	all := none.WithAll(len(keys), func(i int) ([]byte, string) { return []byte(keys[i]), keys[i] })
	changed := all.Without([]byte("b")).With([]byte("a"), "A")
	for tree, want := range map[Tree[string]][]string{none: nil, all: {"a", "abc", "b"}, changed: {"A", "abc"}} {
		if got := slices.Collect(tree.Values()); !slices.Equal(got, want) || tree.Len() != len(want) {
			t.Errorf("%d values %q, want %q", tree.Len(), got, want)
		}
	}
	var prefixes []string
	all.Prefixes([]byte("abcd"), func(v string) { prefixes = append(prefixes, v) })
	if _, found := changed.Get([]byte("b")); found || !slices.Equal(prefixes, []string{"a", "abc"}) {
		t.Errorf("a deleted key is found: %v; prefixes %q", found, prefixes)
	}
}

func TestGetDoesNotAllocate(t *testing.T) {
	tree := Tree[*int]{}.With([]byte("key"), new(7))
	if n := testing.AllocsPerRun(10, func() {
		key := [3]byte{'k', 'e', 'y'}
		if v, _ := tree.Get(key[:]); *v != 7 {
			t.Error(*v)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
