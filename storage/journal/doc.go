// Package journal makes the small appends of many logs durable with one write and one sync.
//
// A sync of a log writes the last page of its segment and the file's metadata, however few bytes
// are new. With a thousand slow partitions that uses up a disk, and one sync of the whole file
// system writes just as much. So the new bytes of such logs are copied into one file of their log
// directory, and only that file is synced. The segments are synced seldom, and the journal's file
// is then reused. After a crash, Recover writes the bytes back to their positions before
// any log is recovered. Readers never use the journal, and a clean shutdown leaves none.
//
// These rules always hold:
//
//  1. A record counts as synced only after the commit with its bytes is synced.
//  2. A file is retired only after the segments that it names are synced, and the oldest first.
//  3. Before a truncation, compaction or a new log of the same name changes what lies at a
//     position, a synced release voids the log's earlier entries.
//  4. While a file is needed, a directory lists it. That directory has the name of the clean
//     shutdown marker, so earlier releases fail to read it and refuse the log directory. Kafka
//     refuses it too, because the name is not that of a partition.
//
// Files are overwritten and not appended to, because the sync of a growing file also writes the
// inodes of all segments that have changed. format.go has the bytes.
package journal
