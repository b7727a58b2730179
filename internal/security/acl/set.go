package acl

import (
	"iter"
	"net/netip"
	"slices"
	"unsafe"

	"github.com/karstlog/karst/internal/util/radix"
)

// Set is an immutable set of bindings; nil is the empty one. A changed set shares most of its memory with the original.
type Set struct {
	trees [User + 1][Prefixed + 1]radix.Tree[rules] // by resource type and pattern type; keys are resource names
	size  int
}

// rules are the bindings of one resource pattern, ordered by compareEntries and never empty.
type rules []*rule

// rule is a binding with its host parsed.
type rule struct {
	Binding
	network netip.Prefix
}

func (s *Set) tree(t ResourceType, p PatternType) radix.Tree[rules] {
	if s == nil || t < Topic || t > User || p < Literal || p > Prefixed {
		return radix.Tree[rules]{}
	}
	return s.trees[t][p]
}

// lookupKey views a name as bytes for a lookup, which does not write to them.
func lookupKey(name string) []byte { return unsafe.Slice(unsafe.StringData(name), len(name)) }

// locate returns the rules of b's resource pattern and b's position among them.
func (s *Set) locate(b Binding) (rs rules, at int, found bool) {
	rs, _ = radix.Get(s.tree(b.Type, b.Pattern), lookupKey(b.Name))
	at, found = slices.BinarySearchFunc(rs, b, func(r *rule, b Binding) int { return compareEntries(&r.Binding, &b) })
	return rs, at, found
}

// Len returns the number of bindings.
func (s *Set) Len() int {
	if s == nil {
		return 0
	}
	return s.size
}

// Has reports whether b is in the set.
func (s *Set) Has(b Binding) bool {
	_, _, found := s.locate(b)
	return found
}

// With returns the set with the bindings added. Each must pass Binding.Check.
func (s *Set) With(bindings ...Binding) *Set {
	for _, b := range bindings {
		if rs, at, found := s.locate(b); !found {
			s = s.replace(b, slices.Concat(rs[:at], rules{{b, hostNetwork(b.Host)}}, rs[at:]), 1)
		}
	}
	return s
}

// Without returns the set with the bindings removed.
func (s *Set) Without(bindings ...Binding) *Set {
	for _, b := range bindings {
		if rs, at, found := s.locate(b); found {
			s = s.replace(b, slices.Concat(rs[:at], rs[at+1:]), -1)
		}
	}
	return s
}

// replace returns a copy of the set with the rules rs for b's resource pattern.
func (s *Set) replace(b Binding, rs rules, growth int) *Set {
	next := &Set{size: s.Len() + growth}
	if s != nil {
		next.trees = s.trees
	}
	tree := s.tree(b.Type, b.Pattern)
	if len(rs) == 0 {
		tree = radix.Without(tree, []byte(b.Name))
	} else {
		tree = radix.With(tree, []byte(b.Name), rs)
	}
	next.trees[b.Type][b.Pattern] = tree
	return next
}

// All yields the bindings ordered by resource type, pattern type, name and principal.
func (s *Set) All() iter.Seq[Binding] {
	return s.Find(Filter{Type: AnyResourceType, Pattern: AnyPattern, Operation: AnyOperation, Permission: AnyPermission})
}

// Find yields the bindings that f selects. Those of one resource pattern are adjacent.
func (s *Set) Find(f Filter) iter.Seq[Binding] {
	return func(yield func(Binding) bool) {
		stopped := false
		visit := func(rs rules) {
			for _, r := range rs {
				stopped = stopped || f.Matches(r.Binding) && !yield(r.Binding)
			}
		}
		for t := Topic; t <= User; t++ {
			if f.Name != nil {
				s.visitPatternsCovering(t, *f.Name, visit)
			} else {
				s.each(t, visit)
			}
		}
	}
}

// each visits all resource patterns of a type.
func (s *Set) each(t ResourceType, visit func(rules)) {
	for p := Literal; p <= Prefixed; p++ {
		for rs := range radix.Values(s.tree(t, p)) {
			visit(rs)
		}
	}
}

// visitPatternsCovering visits the resource patterns that include a name: the name itself, its
// prefixes and the wildcard.
func (s *Set) visitPatternsCovering(t ResourceType, name string, visit func(rules)) {
	literal := s.tree(t, Literal)
	if rs, ok := radix.Get(literal, lookupKey(name)); ok && name != Wildcard {
		visit(rs)
	}
	radix.VisitPrefixes(s.tree(t, Prefixed), lookupKey(name), visit)
	if rs, ok := radix.Get(literal, lookupKey(Wildcard)); ok {
		visit(rs)
	}
}
