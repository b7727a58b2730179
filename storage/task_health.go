package storage

import (
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// This file reports the outcomes of background tasks to the taskhealth.Tracker. An offline directory
// and a failed log are reported by other means, and get no more background work. A task's failure
// is therefore cleared when its log or directory goes out of service.

// logOwner is the taskhealth.Owner of background work on one log. It has ended when the log is out of
// service or, for compaction, when the log is no longer a compacted one.
type logOwner struct {
	l    *commitlog.Log
	part taskhealth.Kind
}

func (o logOwner) MirroringEnded() bool {
	return o.l.Err() != nil || o.part == taskhealth.KindCompaction && !o.l.Config().Compact
}

func logWork(part taskhealth.Kind, l *commitlog.Log) taskhealth.Task {
	tp := l.TopicPartition()
	return taskhealth.Task{Kind: part, Topic: tp.Topic, Partition: tp.Partition, Owner: logOwner{l, part}}
}

// report records the outcome of background work on a log.
func (e *env) report(part taskhealth.Kind, l *commitlog.Log, err error) {
	e.o.Failures.Report(logWork(part, l), err)
}

// reportSync records the outcome of a sync. The failure has a grace period, because a sync that
// fails during a brief shortage of disk space or file descriptors is retried.
func (e *env) reportSync(l *commitlog.Log, err error) {
	work := logWork(taskhealth.KindSyncs, l)
	work.Grace = taskhealth.FailoverGrace
	e.o.Failures.Report(work, err)
}

// reportCheckpoint records the outcome of writing a checkpoint or the manifest.
func (dir *directory) reportCheckpoint(name string, err error) {
	dir.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindCheckpoints, Name: name, Owner: dir}, err)
}

// reportUnlink records the outcome of deleting the files of a removed log.
func (dir *directory) reportUnlink(path string, err error) {
	topic := files.PartitionOfSuffixedDir(path).Topic // the topic is a separate field, so that ACLs can hide the failure
	dir.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindRetention, Topic: topic, Name: path, Owner: dir}, err)
}

// MirroringEnded implements taskhealth.Owner.
func (dir *directory) MirroringEnded() bool { return dir.offline() != nil }
