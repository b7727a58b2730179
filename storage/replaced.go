package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
)

// A follower that must copy its log again keeps the old log until the copy is in sync: if all other
// replicas are lost meanwhile, the old log is all that is left. Such a replaced log is stored as a
// stray with one more file, replacedFile, so Kafka and earlier versions treat it as an ordinary
// stray. In this version, that file keeps it from expiring.

// replacedFile is the file in a replaced log's directory that holds the partition's name and the
// metadata index that Replace was given.
const replacedFile = "karst.replaced"

// replacedLog is a follower's old log, which is kept while the follower copies the partition again,
// until ReleaseReplaced.
type replacedLog struct {
	dir   *directory
	path  string
	index uint64
}

// replacedLogs holds the old logs that followers keep while they copy a partition again, at most
// one for each partition.
type replacedLogs struct {
	sync.Mutex
	of map[files.TopicPartition]replacedLog
}

func (r *replacedLogs) add(tp files.TopicPartition, l replacedLog) (added bool) {
	r.Lock()
	defer r.Unlock()
	if _, taken := r.of[tp]; taken {
		return false
	}
	r.of[tp] = l
	return true
}

// Replace sets a partition's log aside until ReleaseReplaced. The next Open creates an empty one. If
// an earlier log is still set aside, the current one is an unfinished copy and is deleted instead.
// index is the caller's position in the metadata log.
func (d *Dirs) Replace(tp files.TopicPartition, index uint64) error {
	if _, again := d.Replaced()[tp]; again {
		return d.Delete(tp)
	}
	return d.removeAt(tp, files.SuffixStray, max(1, index))
}

// Replaced lists the partitions whose old log Replace has set aside, each with the metadata index
// that Replace was given.
func (d *Dirs) Replaced() map[files.TopicPartition]uint64 {
	d.replaced.Lock()
	defer d.replaced.Unlock()
	all := make(map[files.TopicPartition]uint64, len(d.replaced.of))
	for tp, l := range d.replaced.of {
		all[tp] = l.index
	}
	return all
}

// ReleaseReplaced gives up the old log that Replace has set aside, and deletes it in the
// background. If keep is true, the log becomes an ordinary stray log instead, which is deleted
// after some days.
func (d *Dirs) ReleaseReplaced(tp files.TopicPartition, keep bool) {
	d.replaced.Lock()
	l, ok := d.replaced.of[tp]
	delete(d.replaced.of, tp)
	d.replaced.Unlock()
	switch {
	case !ok:
	case !keep:
		l.dir.reaper.add(deletedDir{path: l.path, due: d.o.Mono()})
	case l.dir.fs.Remove(filepath.Join(l.path, replacedFile)) == nil:
		// If the removal fails, the next start finds the replaced log again.
		d.o.Logger.Warn("replaced log is kept as a stray", "topic", tp.Topic, "partition", tp.Partition, "dir", l.path)
		l.dir.addStray(l.path, nil)
	}
}

// recordReplacedLog writes the file that marks the stray log at path as set aside by Replace, so
// that the log does not expire. If the file cannot be written, the log is an ordinary stray log
// after the next start.
func (e *env) recordReplacedLog(s *slot, path string) {
	note := fmt.Appendf(nil, "%s %d\n", s.tp, s.replacedAt)
	if err := vfs.WriteAtomic(s.dir.fs, filepath.Join(path, replacedFile), note); err != nil {
		e.o.Logger.Warn("cannot record why a log was set aside", "dir", path, "err", err)
	}
	e.replaced.add(s.tp, replacedLog{s.dir, path, s.replacedAt})
}

// loadReplacedLog registers the stray log at path as set aside by Replace, if its directory has a
// valid replacedFile. It returns true in that case. It also returns true if that file cannot be
// read, so that the log does not expire.
func (e *env) loadReplacedLog(dir *directory, path string) bool {
	note, err := files.Read(dir.fs, filepath.Join(path, replacedFile), files.MaxMetaBytes)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	var name string
	var index uint64
	_, err = fmt.Sscanf(string(note), "%s %d", &name, &index)
	tp, kind := files.ParseDirName(name)
	return err == nil && kind == "" && e.replaced.add(tp, replacedLog{dir, path, index})
}
