package storage

import (
	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// A directory that is offline, and a log that is damaged, have findings of their own and are not
// worked on. So the failures of background work end with them.

// logOwner lasts while a log is in service, and the part has something to do with it.
type logOwner struct {
	l    *commitlog.Log
	part failing.Part
}

func (o logOwner) Ended() bool {
	return o.l.Err() != nil || o.part == failing.Compaction && !o.l.Config().Compact
}

func logWork(part failing.Part, l *commitlog.Log) failing.Work {
	tp := l.TopicPartition()
	return failing.Work{Part: part, Topic: tp.Topic, Partition: tp.Partition, Owner: logOwner{l, part}}
}

// report records the outcome of background work on a log.
func (e *env) report(part failing.Part, l *commitlog.Log, err error) {
	e.o.Failures.Report(logWork(part, l), err)
}

// reportSync allows for a short lack of space or descriptors, after which a sync is tried again.
func (e *env) reportSync(l *commitlog.Log, err error) {
	work := logWork(failing.Syncs, l)
	work.Grace = failing.Failover
	e.o.Failures.Report(work, err)
}

// reportCheckpoint records the outcome of writing a checkpoint or the manifest.
func (dir *directory) reportCheckpoint(name string, err error) {
	dir.o.Failures.Report(failing.Work{Part: failing.Checkpoints, Name: name, Owner: dir}, err)
}

// reportUnlink records the outcome of deleting a log that has left service.
func (dir *directory) reportUnlink(path string, err error) {
	topic := files.PartitionAside(path).Topic // ACLs may hide it
	dir.o.Failures.Report(failing.Work{Part: failing.Retention, Topic: topic, Name: path, Owner: dir}, err)
}

// Ended implements failing.Owner.
func (dir *directory) Ended() bool { return dir.offline() != nil }
