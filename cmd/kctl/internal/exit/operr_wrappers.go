package exit

import "github.com/karstlog/karst/internal/ops/operr"

// Commands build their errors with package operr, as package ops does. These shorthands save the
// commands a second import.

// Wrap is operr.Wrap.
func Wrap(thing string, err error) error { return operr.Wrap(thing, err) }

// ErrorText is operr.Text.
func ErrorText(err error) string { return operr.Text(err) }

// KafkaError is operr.FromCode.
func KafkaError(code int16, message *string) error { return operr.FromCode(code, message) }

// ItemError is operr.ItemError.
func ItemError(found bool, own, request error) error { return operr.ItemError(found, own, request) }

// Join is operr.Join.
func Join(errs ...error) error { return operr.Join(errs...) }

// ForEach is operr.ForEachJoinErrors.
func ForEach[T any](things []T, do func(T) error) error { return operr.ForEachJoinErrors(things, do) }

// ReplaceLibraryPhrases is operr.ReplaceLibraryPhrases.
func ReplaceLibraryPhrases(text string) string { return operr.ReplaceLibraryPhrases(text) }
