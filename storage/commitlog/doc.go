// Package commitlog stores one partition's log in Apache Kafka's file format.
//
// Offsets are int64 and ends are exclusive. A Log has one writer at a time and any number of
// readers, which never wait for the writer. When Append returns, the batch is in the page cache.
// When Sync returns, it is on disk.
//
// # Files
//
// Start with Log. Each mechanism is explained at its main type or at the top of its file.
//
//   - append*.go, writer.go, roll.go: appends as leader and as follower
//   - read*.go, file_slice*.go: reads by offset and by timestamp
//   - sync*.go, close.go: durability and the recovery point
//   - epochs.go, truncate.go: leader epochs, and truncation of a follower's divergent log
//   - retention*.go, trash.go, log_start.go: deletion of old segments, and the log start offset
//   - archive*.go: the part of a tiered log that is in the object store
//   - compaction*.go, tombstone_removals.go: log compaction
//   - open.go, recovery*.go, missing_records_check.go: opening a log after a clean shutdown or a
//     crash
//   - segment*.go, filecache.go: segments, their indexes and their file descriptors
//   - page_cache*.go, disk_space.go: use of the page cache and of free disk space
//   - scrub.go, corruption_scan.go: online and offline detection of corruption
//
// # Terms
//
//   - An offset identifies a record, and a position identifies a byte of a file.
//   - "The segment at base" is the segment whose file name has the offset base.
//   - The recovery point is the offset below which all records are synced in the segments.
//   - A torn tail is the remainder of an interrupted write at the end of a log. Recovery may
//     truncate it.
//   - Corruption is a change or loss of completely written bytes. Recovery never truncates it.
//   - A gap mark is an empty file whose name records an intentional gap in the offsets; see
//     gapMarks.
//   - A hole is a range of offsets whose records a repair has discarded. Empty batches, called
//     fillers, occupy those offsets.
//   - A leader ingests if it appends batches from a mirror source, a backup or a retained log, with
//     their original offsets.
//   - A segment or file is retired once it is no longer part of the log. Readers that have it open
//     can finish.
//
// # I/O paths
//
//   - Appends use pwrite. Writing to a memory mapping is slower, and raises a signal on a full
//     disk.
//   - A consumer's range of 512 B to 128 KiB is passed from a mapping to sendmsg. All partitions of
//     a response are then sent with one system call and one copy, and a bad page causes EFAULT
//     instead of a signal.
//   - TLS encrypts ranges of 64 KiB or more directly from a mapping, under vfs.CatchMappingFault, which saves a
//     copy.
//   - Larger ranges without TLS use sendfile, which copies nothing. For followers, sendfile is used
//     from 64 KiB.
//   - Recovery, compaction, scrubbing, searches and all other fetches use pread. It returns errors
//     instead of faulting, and is faster for a scan than a mapping.
//
// Segments are not mapped on 32-bit systems, outside Linux, or under ulimit -v. A truncation copies
// a file that has readers, so only padding and the remains of a failed write are ever removed from
// a mapped file.
//
// An append waits for a sync only with flush.messages, after a failed write, during a truncation,
// at the end of a move to another log directory, when a follower replicates a gap that compaction
// has left, when a roll must remove padding (a roll by age, or with preallocate), and at the second
// roll since the last sync of the segments. Appends and reads also wait when the number of logs
// with unsynced writes exceeds the open-file limit.
package commitlog
