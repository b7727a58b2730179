// Package files defines the names and formats of the files that Karst shares with Apache Kafka:
// indexes, checkpoints, meta.properties and partition.metadata. It also contains helpers that write
// files durably, and the error types for failed disks and corrupt files.
package files
