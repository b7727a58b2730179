// Package soak is the end-to-end soak test. It runs the real kctl binary for a long time under
// faults, and checks both the data and everything that the product reports. `make soak` runs it.
//
// A seed generates a world of real processes: a secured main site in three zones, a standby site
// and an object store. Every periodic interval is shortened to seconds. Applications run
// throughout, a simulated operator follows the manual, and faults are injected between and during
// the operator's steps.
//
// A run consists of rounds, and continues until each required step, fault and periodic event has
// occurred (plan_test.go). A round has some quick steps and one procedure. Then the faults end, and
// the checker reads the live site.
//
// The checker compares the sites with a model (model_test.go), which has only the responses that
// clients and commands have received, and uses none of the broker's logic. It checks the invariants
// in invariants_test.go according to four rules:
//
//   - A status such as "done" or "caught up" is checked as soon as it is reported, against what a
//     client then sees.
//   - Excess is a violation too: a duplicate record, an early or repeated job, or a permission that
//     was never granted.
//   - An exemption applies to a specific subject, and expires (exemptions_test.go).
//   - Timeouts are generous. If the machine starves the test itself during a timeout, the run is
//     inconclusive, which does not count as a pass. Starvation never exempts wrong data.
//
// mutants_test.go tests the test: each deliberately faulty binary must violate the expected
// invariant.
//
// The seed determines the world and the order of steps and faults, but not how they interleave with
// the brokers' work. A seed therefore repeats a scenario, but does not always reproduce a failure.
//
// The applications have their own goroutines. Everything else runs on the test's goroutine, and
// faults begin and end whenever the operator waits (see world.wait). To cover a new feature, add
// its steps to the tables in plan_test.go, and add what it acknowledges to clients to the model.
package soak
