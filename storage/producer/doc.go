// Package producer decides whether a partition accepts a producer's batch or transaction marker,
// like Kafka's ProducerStateManager.
//
// State tracks each producer's epoch, recent sequences and open transaction: CheckBatch validates a
// batch, and ApplyBatch records it once it is in the log. UnstableTxns holds the transactions that
// limit the last stable offset. EncodeSnapshot and DecodeSnapshot convert a State to and from a
// .snapshot file. The package does no I/O and reads no clock.
package producer
