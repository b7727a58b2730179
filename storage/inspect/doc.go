// Package inspect has the offline tools for logs that no broker has open. Verify checks a
// partition's files, and Repair discards its corrupt records; both use commitlog.CorruptionScan.
// Dump decodes one file, and WalkTxnOutcomes reads batches with the outcomes of their transactions.
// ScanKafkaLogDirs and the functions in kafka_import*.go read the log directories that Apache Kafka
// wrote.
package inspect
