// Package storage manages a broker's log directories. Dirs verifies their identity, and places, opens, moves and deletes
// the logs in them. It schedules syncs, checkpoints, retention, compaction and scrubbing, and handles disks that fail,
// stall or fill up.
//
// One partition's log is a commitlog.Log. Packages files and dirstate have the file formats, package producer has the
// rules for sequences and transactions, and package inspect has the offline tools.
// formats.md describes a partition's files.
//
// With 200 logs or more, one sync of the file system (syncfs) replaces the syncs of single logs,
// and one such sync covers the creation of that many logs. Two syncs for each would be most of the
// cost of a new partition. syncScheduler decides which syncs use the journal instead.
//
// A log that grows by 128 KiB/s gets disk blocks for its next 4 s, on ext4 and XFS only. It gives
// them back after 3 s below that rate, at a clean stop, and when the free space is within 512 MiB
// of the disk's reserve. From 1 MiB/s on, its writes are also padded with zeros to 64 or 128 KiB.
//
// A start after a kill checks every log, also an idle one: that takes less than 0.1 ms for each,
// and no further record has to be trusted. With 200 logs or more, the start writes an unsynced tail
// of up to 16 KiB again, where it would otherwise drop the page cache and read the disk. Both ways
// prove that the disk has what is served, and the sync must write those pages anyway.
package storage
