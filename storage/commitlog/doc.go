// Package commitlog stores one partition's log in Apache Kafka's file format.
//
// Offsets are int64 and ends are exclusive. A Log has one writer at a time and any number of readers, which never wait
// for it. When Append returns, the batch is in the page cache. When Sync returns, it is on disk.
//
//	append*.go, writer.go, roll.go  appends as leader and follower; errors.go lists the refusals
//	read*.go, slice.go              reads by offset and by time
//	sync*.go, close.go              durability and the recovery point
//	epochs.go, truncate.go          where a follower's log diverges, and its truncation
//	retention*.go, trash.go         deletion of old segments
//	archive.go                      the part of a tiered log that only the store has
//	compaction*.go                  the last record of each key
//	open.go, recovery*.go           opening after a clean shutdown or a crash
//	segment*.go, filecache.go       segments, their indexes and their descriptors
//	scrub.go, corruption_scan.go             searches for damage, online and offline
//
// Start with Log. Each mechanism is explained at its main type or at the top of its file. The
// comments use these terms:
//
//   - An offset numbers records, and a position numbers the bytes of a file.
//   - "The segment at base" is the segment whose file name has the offset base.
//   - The recovery point is the offset below which all records are synced in the segments.
//   - A torn tail is what an interrupted write has left at the end of a log, and may be truncated.
//   - Damage is a change or loss of completely written bytes. Recovery never truncates it.
//
// Segments are written and read in these ways:
//
//   - Appends use pwrite. A write into a mapping is slower, and on a full disk it raises a signal.
//   - A consumer's range of 512 B to 128 KiB goes from a mapping to sendmsg. All partitions of a
//     response then leave in one system call, with one copy, and a bad page gives EFAULT and no
//     signal.
//   - TLS encrypts ranges of 64 KiB or more from a mapping, under vfs.CatchMappingFault, which saves a copy.
//   - Larger ranges without TLS use sendfile, which copies nothing. Followers get it from 64 KiB
//     on.
//   - Recovery, compaction, scrubbing, searches and all other fetches use pread. Its errors are
//     values, and a scan through a mapping is slower.
//
// Nothing is mapped on 32 bits, outside Linux, or under ulimit -v. A truncation copies a file that
// has readers, so only padding and the remains of a failed write are ever cut from under a mapping.
//
// An append waits for a sync only with flush.messages, after a failed write, during a truncation,
// at the end of a move to another directory, when a follower copies a gap that compaction has left,
// when a roll must remove zeros (a roll by age, or with preallocate), and at the second roll since
// the last sync of the segments. Appends and reads also wait when more logs are dirty than files
// may be open.
package commitlog
