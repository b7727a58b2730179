// Package files has the names and formats of the files that Karst shares with Apache Kafka: indexes, checkpoints and meta
// files. It also has the helpers that write a file durably, and the errors of disks and damaged files.
package files
