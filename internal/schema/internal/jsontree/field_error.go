package jsontree

import (
	"fmt"
	"strconv"
	"strings"
)

// FieldError says which part of a record is wrong. It is immutable; each caller that returns it makes a
// copy with a longer path.
type FieldError struct {
	text  string // the message, or with inner one step of the path
	inner *FieldError
}

// Errorf returns a fault of the current value.
func Errorf(format string, args ...any) *FieldError {
	return &FieldError{text: fmt.Sprintf(format, args...)}
}

// InField prefixes the fault's path with the name of an object's member.
func (f *FieldError) InField(name string) *FieldError {
	return &FieldError{text: "." + Truncate(name), inner: f}
}

// AtIndex prefixes the fault's path with an array index.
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

// Err returns f as an error, and nil for no fault.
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
	return fmt.Errorf("field %s: %s", Quote(strings.TrimPrefix(path.String(), ".")), f.text)
}
