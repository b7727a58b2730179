// Package scale measures how the cost per broker grows with the number of brokers. It runs complete
// brokers in one process on a virtual clock, so it is built only with the tag virtualclock.
// `make scale` runs it.
//
// The measurement is a test rather than a Go benchmark, because testing/synctest supports only tests.
package scale
