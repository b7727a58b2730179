package mirror

import (
	"cmp"
	"errors"
)

// A source leaves out of its answers what the mirror's user may not see, and what a broker has not
// loaded yet, mostly without an error. So "not in the answer" is no ground to remove anything here.
// Package link/remote knows which answers prove an absence, and hands out only Facts.

// A Fact is what is known of one thing at the source: it is present with a value, the source has
// confirmed that it is absent, or it is unknown for a reason. The zero Fact is unknown, so a thing
// that nobody has asked for, such as a missing entry of a map, never counts as absent.
type Fact[T any] struct {
	value           T
	present, absent bool
	reason          error
}

// Present is the fact that the source has a thing. A list or a map that is present is complete.
func Present[T any](value T) Fact[T] { return Fact[T]{value: value, present: true} }

// Absent is the fact that the source has confirmed that it lacks a thing.
func Absent[T any]() Fact[T] { return Fact[T]{absent: true} }

// Unknown is the fact that the source cannot or may not tell.
func Unknown[T any](reason error) Fact[T] { return Fact[T]{reason: reason} }

// Value returns the zero value unless the thing is present.
func (f Fact[T]) Value() T { return f.value }

// IsPresent reports whether the source has the thing. Its opposite is not IsAbsent.
func (f Fact[T]) IsPresent() bool { return f.present }

// IsAbsent reports whether the source has confirmed that it lacks the thing.
func (f Fact[T]) IsAbsent() bool { return f.absent }

// ErrNotInResponse is the reason of the zero Fact.
var ErrNotInResponse = errors.New("the source's response does not include this information")

// Err returns why the thing is unknown, or nil if it is present or absent.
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
