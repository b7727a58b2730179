// Package radix is an immutable map with ordered keys, built on hashicorp's radix tree.
//
// It exists to reduce compile time. The compiler instantiates a generic type again in every package
// that can reach it through an import. The library's tree is large, and seven instantiations of it
// in the metadata image would cost each of fifty packages more than a second. Here it is
// instantiated once, behind a field of type any and functions that are not inlined. For the same
// reason Tree has functions instead of methods: a function is instantiated only where it is called.
package radix

import (
	"iter"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
)

// Tree maps keys to values. The zero Tree is empty. A changed tree shares memory with the original.
type Tree[V any] struct{ t tree }

// Len is the number of keys.
func Len[V any](t Tree[V]) int { return t.t.len() }

// Get returns the value of a key.
func Get[V any](t Tree[V], key []byte) (V, bool) {
	v, ok := t.t.get(key).(V)
	return v, ok
}

// With returns a tree in which key is set to v. It retains key, which the caller must not modify.
func With[V any](t Tree[V], key []byte, v V) Tree[V] { return Tree[V]{t.t.with(key, v)} }

// WithAll sets n entries like With, but copies each node only once.
func WithAll[V any](t Tree[V], n int, entry func(i int) ([]byte, V)) Tree[V] {
	return Tree[V]{t.t.withAll(n, func(i int) ([]byte, any) { return entry(i) })}
}

// Without returns the tree without a key.
func Without[V any](t Tree[V], key []byte) Tree[V] { return Tree[V]{t.t.without(key)} }

// Values yields the values in the order of their keys.
func Values[V any](t Tree[V]) iter.Seq[V] {
	return func(yield func(V) bool) {
		t.t.walk(func(_ []byte, v any) bool { return !yield(v.(V)) })
	}
}

// VisitPrefixes visits the values of all keys that are a prefix of key, shortest first.
func VisitPrefixes[V any](t Tree[V], key []byte, visit func(V)) {
	t.t.walkPath(key, func(_ []byte, v any) bool { visit(v.(V)); return false })
}

type tree struct{ root any } // nil or a *iradix.Tree[any]

var empty any = iradix.New[any]()

// libraryTree returns the library's tree. It is not a method, because importers read the signatures
// of all methods.
func libraryTree(t tree) *iradix.Tree[any] {
	if t.root == nil {
		t.root = empty
	}
	return t.root.(*iradix.Tree[any])
}

//go:noinline
func (t tree) len() int { return libraryTree(t).Len() }

//go:noinline
func (t tree) get(key []byte) any {
	v, _ := libraryTree(t).Get(key)
	return v
}

//go:noinline
func (t tree) with(key []byte, v any) tree {
	next, _, _ := libraryTree(t).Insert(key, v)
	return tree{next}
}

//go:noinline
func (t tree) withAll(n int, entry func(i int) ([]byte, any)) tree {
	txn := libraryTree(t).Txn()
	for i := range n {
		txn.Insert(entry(i))
	}
	return tree{txn.Commit()}
}

//go:noinline
func (t tree) without(key []byte) tree {
	next, _, _ := libraryTree(t).Delete(key)
	return tree{next}
}

//go:noinline
func (t tree) walk(stop func([]byte, any) bool) { libraryTree(t).Root().Walk(stop) }

//go:noinline
func (t tree) walkPath(key []byte, stop func([]byte, any) bool) {
	libraryTree(t).Root().WalkPath(key, stop)
}
