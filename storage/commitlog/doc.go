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
//	scrub.go, survey.go             searches for damage, online and offline
//
// Start with Log. Each mechanism is explained at its main type or at the top of its file. The
// comments use these terms:
//
//   - An offset numbers records, and a position numbers the bytes of a file.
//   - "The segment at base" is the segment whose file name has the offset base.
//   - The recovery point is the offset below which all records are synced in the segments.
//   - A torn tail is what an interrupted write has left at the end of a log, and may be truncated.
//   - Damage is a change or loss of completely written bytes. Recovery never truncates it.
package commitlog
