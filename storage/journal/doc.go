// Package journal makes the small appends of all logs in a log directory durable with one write and
// one sync.
//
// Syncing a segment also commits the file system's own journal, because the file has grown. That
// takes several sequential writes for each log, however few bytes are new. The journal therefore
// copies the new bytes into a file that was filled with zeros in advance, and syncs only that file.
// Package wal defines its format. The segments are synced only occasionally, after which the
// journal's files are retired and can be reused. After a crash, Recover writes the bytes back to
// their positions in the segments before any log is recovered. Readers never use the journal, and a
// clean shutdown removes it.
//
// The package maintains these invariants:
//
//  1. A record counts as synced only after the commit that contains it and all earlier commits are
//     synced. Several commits may be in flight, but only to one file.
//  2. A file is retired only after the segments that it refers to are synced. The oldest file is
//     retired first.
//  3. Before a truncation, a compaction or a new log with the same name changes the bytes at a
//     segment position, a synced release entry invalidates the log's earlier entries.
//  4. While a file is needed for recovery, it is listed in a subdirectory. That subdirectory has
//     the name of the clean shutdown marker, so earlier releases fail to open the log directory.
//     Kafka fails too, because the name is not that of a partition.
//  5. A commit of records never waits for a file to be created or retired. Without a prepared file,
//     the journal declines the log, and the caller syncs the log's segments instead.
package journal
