package mirror

import (
	"cmp"
	"errors"
)

// A source omits from its responses whatever the mirror's user may not see, and whatever a broker
// has not loaded yet, usually without an error. An item's absence from a response is therefore no
// reason to remove anything locally. Package sourcecluster knows which responses confirm an
// absence, and returns only Facts.

// A Fact is what is known about one item at the source. It has three states: the item is present
// and has a value, the source has confirmed that it is absent, or it is unknown for some reason.
// The zero Fact is unknown, so an item that was never requested, such as a missing map entry, never
// counts as absent.
type Fact[T any] struct {
	value           T
	present, absent bool
	reason          error
}

// Present returns the Fact for an item that the source has. A list or a map that is present is
// complete.
func Present[T any](value T) Fact[T] { return Fact[T]{value: value, present: true} }

// Absent returns the Fact for an item that the source has confirmed not to exist.
func Absent[T any]() Fact[T] { return Fact[T]{absent: true} }

// Unknown returns the Fact for an item that the source cannot report, or is not permitted to
// report.
func Unknown[T any](reason error) Fact[T] { return Fact[T]{reason: reason} }

// Value returns the item's value, or the zero value if the item is not present.
func (f Fact[T]) Value() T { return f.value }

// IsPresent reports whether the source has the item. An item that is not present may be unknown
// rather than absent.
func (f Fact[T]) IsPresent() bool { return f.present }

// IsAbsent reports whether the source has confirmed that the item does not exist.
func (f Fact[T]) IsAbsent() bool { return f.absent }

// ErrNotInResponse is the reason of the zero Fact.
var ErrNotInResponse = errors.New("the source's response does not include this information")

// Err returns why the item is unknown, or nil if it is present or absent.
func (f Fact[T]) Err() error {
	if f.present || f.absent {
		return nil
	}
	return cmp.Or(f.reason, ErrNotInResponse)
}

// entryOf returns the fact about one entry of a list, given whether the list has it.
func entryOf[L, T any](list Fact[L], entry T, listed bool) Fact[T] {
	switch {
	case !list.present:
		return Unknown[T](list.reason)
	case listed:
		return Present(entry)
	}
	return Absent[T]()
}
