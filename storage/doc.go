// Package storage manages a broker's log directories. Dirs verifies their identity, and places,
// opens, moves and deletes the logs in them. It schedules syncs, checkpoints, retention, compaction
// and scrubbing, and handles disks that fail, stall or fill up.
//
// One partition's log is a commitlog.Log. Packages files and dirstate define the file formats,
// package producer implements the rules for sequence numbers and transactions, and package inspect
// contains the offline tools. formats.md describes a partition's files.
//
// # Data loss
//
// This package collects evidence that a log directory has lost records, marks the affected logs,
// and stores data loss reports (loss_*.go) and stray logs (stray*.go). These are steps of a
// mechanism that spans several packages. The package comment of storage/incomplete gives an
// overview of all of it.
//
// # Syncs
//
// When 200 or more logs need a sync, one sync of the whole file system (syncfs), called a shared
// sync, replaces their individual syncs. A shared sync also covers the creation of that many logs.
// Otherwise each new log would need two syncs, which would be most of the cost of creating a
// partition. syncScheduler decides which syncs use the journal instead.
//
// # Preallocation
//
// On ext4 and XFS, a log that grows by at least 128 KiB/s gets disk blocks preallocated for its
// next 4 s of writes. The blocks are released after 3 s below that rate, at a clean shutdown, and
// when the free space is within 512 MiB of the disk's reserve. At 1 MiB/s and above, the log's
// writes are also padded with zeros to 64 or 128 KiB.
//
// # Startup after a kill
//
// After the process was killed, startup checks every log, including idle ones. The check takes less
// than 0.1 ms per log, and needs no additional stored state that would have to be trusted. With 200
// or more logs, startup rewrites an unsynced tail of up to 16 KiB instead of dropping the page
// cache and reading from the disk. Either method ensures that all served records are on the disk,
// and the following sync has to write those pages anyway.
package storage
