// Package storage manages a broker's log directories. Dirs verifies their identity, and places, opens, moves and deletes
// the logs in them. It schedules syncs, checkpoints, retention, compaction and scrubbing, and handles disks that fail,
// stall or fill up.
//
// One partition's log is a commitlog.Log. Packages files and dirstate have the file formats, package producer has the
// rules for sequences and transactions, and package inspect has the offline tools.
package storage
