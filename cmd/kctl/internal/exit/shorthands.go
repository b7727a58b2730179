package exit

import "github.com/karstlog/karst/ops/fault"

// Commands build their errors with package fault, as package ops does. These shorthands save the
// commands a second import.

// Wrap is fault.Wrap.
func Wrap(thing string, err error) error { return fault.Wrap(thing, err) }

// Text is fault.Text.
func Text(err error) string { return fault.Text(err) }

// KafkaError is fault.FromCode.
func KafkaError(code int16, message *string) error { return fault.FromCode(code, message) }

// ItemError is fault.ItemError.
func ItemError(found bool, own, request error) error { return fault.ItemError(found, own, request) }

// Join is fault.Join.
func Join(errs ...error) error { return fault.Join(errs...) }

// ForEach is fault.ForEach.
func ForEach[T any](things []T, do func(T) error) error { return fault.ForEach(things, do) }

// Reword is fault.Reword.
func Reword(text string) string { return fault.Reword(text) }
