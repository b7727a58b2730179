// Package scenario runs complete brokers and their clients through scenarios that are generated
// from a seed: a month of normal operation, and minutes with faults. A further scenario, a day with
// incidents, checks the webhook's messages. The tests run on a virtual clock, so they are built
// only with the tag virtualclock. `make scenarios` runs them.
//
// A seed repeats what happens to the cluster, but not the scheduling of goroutines or the
// libraries' random numbers. A failure may therefore take several runs of its seed to reproduce.
package scenario
