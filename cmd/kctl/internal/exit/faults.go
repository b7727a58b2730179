package exit

import "github.com/karstlog/karst/ops/fault"

// Commands build their errors with package fault, as package ops does. These shorthands save the
// commands a second import.

// About is fault.About.
func About(thing string, err error) error { return fault.About(thing, err) }

// Text is fault.Text.
func Text(err error) string { return fault.Text(err) }

// KafkaError is fault.Kafka.
func KafkaError(code int16, message *string) error { return fault.Kafka(code, message) }

// ItemError is fault.Item.
func ItemError(found bool, own, request error) error { return fault.Item(found, own, request) }

// AllOf is fault.All.
func AllOf(errs ...error) error { return fault.All(errs...) }

// Each is fault.Each.
func Each[T any](things []T, do func(T) error) error { return fault.Each(things, do) }

// Plain is fault.Plain.
func Plain(text string) string { return fault.Plain(text) }
