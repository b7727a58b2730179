// Package producer decides whether a partition accepts a producer's batch or transaction marker. It tracks sequences, epochs and
// open transactions, and encodes them as a snapshot. It does no I/O and reads no clock.
package producer
