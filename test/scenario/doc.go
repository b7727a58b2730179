// Package scenario takes whole brokers and their clients through stories that are drawn from a seed:
// an ordinary month, and minutes with faults. A day with incidents judges the webhook's messages.
// They run on a virtual clock, so they are built only with the tag virtualclock. `make stories` runs
// them.
//
// A seed repeats what happens to the cluster, but not the order of goroutines or the libraries'
// random numbers. So a failure may take several runs of its seed to show again.
package scenario
