// Package journal makes the small appends of all logs in a log directory durable with one write and
// one sync.
//
// A sync of a segment also commits the file system's own journal, because the file has grown. That
// takes several writes in a row, for each log and however few bytes are new. So the new bytes are
// copied into a file that was written beforehand, and only that file is synced; package wal has the
// format. The segments are synced seldom, and the journal's files are then reused. After a crash,
// Recover writes the bytes back to their positions before any log is recovered. Readers never use
// the journal, and a clean shutdown leaves none.
//
// These rules always hold:
//
//  1. A record counts as synced only after the commit with its bytes and all earlier commits are
//     synced. Several commits may be in flight, but only to one file.
//  2. A file is retired only after the segments that it names are synced, and the oldest first.
//  3. Before a truncation, compaction or a new log of the same name changes what lies at a
//     position, a synced release voids the log's earlier entries.
//  4. While a file is needed, a directory lists it. That directory has the name of the clean
//     shutdown marker, so earlier releases refuse the log directory. Kafka refuses it too, because
//     the name is not that of a partition.
//  5. A commit of records never waits for a file to be created or retired. Without a prepared
//     file, the journal declines the log, and the caller syncs its segments.
package journal
