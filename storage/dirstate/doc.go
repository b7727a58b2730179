// Package dirstate reads and writes the state that a log directory stores between runs of the
// broker: the start record, the clean shutdown marker, the manifest of partitions, and suspected
// losses. Load combines these with Kafka's offset checkpoints into a State. State.RecoveryHints
// then determines how each log is opened: whether it needs recovery, and how strictly recovery
// checks it.
package dirstate
