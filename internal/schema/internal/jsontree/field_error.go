package jsontree

import (
	"fmt"
	"strconv"
	"strings"
)

// FieldError describes an invalid part of a record, with its path. It is immutable; each caller
// that passes it up creates a new one with a longer path.
type FieldError struct {
	text  string // the message, or one path element if inner is set
	inner *FieldError
}

// Errorf returns an error for the current value.
func Errorf(format string, args ...any) *FieldError {
	return &FieldError{text: fmt.Sprintf(format, args...)}
}

// InField prefixes the error's path with the name of an object member.
func (f *FieldError) InField(name string) *FieldError {
	return &FieldError{text: "." + TruncateForError(name), inner: f}
}

// AtIndex prefixes the error's path with an array index.
func (f *FieldError) AtIndex(index int) *FieldError {
	return &FieldError{text: "[" + strconv.Itoa(index) + "]", inner: f}
}

// Depth is the length of the path.
func (f *FieldError) Depth() (n int) {
	for ; f.inner != nil; f = f.inner {
		n++
	}
	return n
}

// Err converts f to an error. It returns nil if f is nil.
func (f *FieldError) Err() error {
	if f == nil {
		return nil
	}
	var path strings.Builder
	for ; f.inner != nil; f = f.inner {
		path.WriteString(f.text)
	}
	if path.Len() == 0 {
		return fmt.Errorf("%s", f.text)
	}
	return fmt.Errorf("field %s: %s", QuoteForError(strings.TrimPrefix(path.String(), ".")), f.text)
}
