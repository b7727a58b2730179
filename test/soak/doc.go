// Package soak tests the whole product over a long life, and judges what it says. A seed draws a
// world of real processes: a secured main site in three zones, a standby site and an object store.
// Every period is shortened to seconds. Applications work throughout, an operator follows the
// manual, and faults come between and during the operator's steps. `make life` runs it.
//
// A life goes on in rounds until each required step, fault and period has occurred (plan_test.go).
// A round has some chores and one procedure. Then the faults heal, and the judge looks at the site.
//
// The judge knows only what clients and commands were told, and uses no logic of the broker. It
// holds the product to the claims in invariants_test.go, by four rules:
//
//   - A word such as "done" or "caught up" is judged when it is said, by what a client then sees.
//   - Too much is wrong too: a doubled record, an early or repeated job, a permission never granted.
//   - An excuse names its subject, and ends (exemptions_test.go).
//   - Time is judged generously. If the test itself is starved meanwhile, the life ends as "not
//     judged", which is no pass. Starvation never excuses wrong data.
//
// mutants_test.go turns the test on itself: each binary that is wrong on purpose must be refuted.
//
// The seed decides the world and the order of steps and faults, but not how they interleave with
// the brokers' work. So a seed repeats a story, and does not always repeat a failure.
//
// The applications have goroutines of their own. All else runs on the test's goroutine: whenever
// the operator waits, faults begin and end (see world.wait). A new feature adds its steps to the
// tables in plan_test.go, and what clients are told of it to the ledger.
package soak
