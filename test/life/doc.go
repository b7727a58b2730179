// Package life tests the whole product over a long life, and judges what it says. A seed draws a
// world of real processes: a secured main site, a standby site and an object store. Every period is
// shortened to seconds. Applications work throughout, an operator follows the manual, and faults
// come between and during the operator's steps. `make life` runs it.
//
// The judge knows only what clients and commands were told, and uses no logic of the broker. It
// holds the product to the five claims in claims_test.go.
//
// The seed decides the world and the order of steps and faults, but not how they interleave with
// the brokers' work. So a seed repeats a story, and does not always repeat a failure.
//
// The applications have goroutines of their own. All else runs on the test's goroutine: whenever
// the operator waits, faults begin and end (see world.wait). A new feature adds its steps to the
// tables in steps_test.go, and what clients are told of it to the ledger.
package life
