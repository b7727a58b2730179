package jsontree

import (
	"fmt"
	"strconv"
	"strings"
)

// Fault says which part of a record is wrong. It is immutable; each caller that returns it makes a
// copy with a longer path.
type Fault struct {
	text  string // the message, or with inner one step of the path
	inner *Fault
}

// Faultf returns a fault of the current value.
func Faultf(format string, args ...any) *Fault { return &Fault{text: fmt.Sprintf(format, args...)} }

// In prefixes the fault's path with the name of an object's member.
func (f *Fault) In(name string) *Fault { return &Fault{text: "." + Clip(name), inner: f} }

// At prefixes the fault's path with an array index.
func (f *Fault) At(index int) *Fault { return &Fault{text: "[" + strconv.Itoa(index) + "]", inner: f} }

// Depth is the length of the path.
func (f *Fault) Depth() (n int) {
	for ; f.inner != nil; f = f.inner {
		n++
	}
	return n
}

// Err returns f as an error, and nil for no fault.
func (f *Fault) Err() error {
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
