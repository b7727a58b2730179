// Package dirstate reads and writes what a log directory records between runs: the start record, the clean shutdown marker,
// the manifest of partitions and signs of lost data. From these and the checkpoints it derives how to open each log.
package dirstate
