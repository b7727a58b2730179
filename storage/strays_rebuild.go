package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A follower that must rebuild its log keeps the old log until the new one is in sync, because the
// old log is the last copy if all other replicas are lost in the meantime. Such a pre-rebuild log
// is a stray log with one additional file, which prevents it from expiring.

// preRebuildFile holds the partition's name and StrayLog.RebuildIndex.
const preRebuildFile = "karst.replaced"

// QuarantineForRebuild turns a partition's log into a pre-rebuild log, so that the next Open
// creates an empty one. If a pre-rebuild log already exists and the current log is only its
// unfinished rebuild, the current log is deleted instead. index is the caller's position in the
// metadata log.
func (d *Dirs) QuarantineForRebuild(tp files.TopicPartition, index uint64) error {
	again := d.hasStray(func(s StrayLog) bool { return s.RebuildIndex > 0 && s.TopicPartition == tp })
	if log, open := d.Get(tp); again && open && log.IncompleteMark().Causes&incomplete.CauseRebuilding != 0 {
		return d.DeleteLog(tp)
	}
	return d.removeAt(tp, files.DirSuffixStray, max(1, index))
}

// HasPreRebuildLogs reports whether any stray log is a pre-rebuild log. It does not read the disk.
func (d *Dirs) HasPreRebuildLogs() bool {
	return d.hasStray(func(s StrayLog) bool { return s.RebuildIndex > 0 })
}

// ReleasePreRebuildLog turns a pre-rebuild log into an ordinary stray log, whose StrayTTL begins
// now.
func (d *Dirs) ReleasePreRebuildLog(s StrayLog) error {
	dir, err := d.dirOfStray(s)
	if err != nil || s.RebuildIndex == 0 {
		return err
	}
	// No sync is needed: after a power loss, the caller just finds a pre-rebuild log again.
	if err := dir.fs.Remove(filepath.Join(s.Path, preRebuildFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.o.Logger.Warn("keeping the previous log of a rebuilt replica as a stray log",
		"topic", s.Topic, "partition", s.Partition, "dir", s.Path)
	dir.strays.update(s.Path, func(s *StrayLog) { s.RebuildIndex = 0 })
	timeutil.Wake(dir.deletions.wake)
	return nil
}

// writePreRebuildFile writes preRebuildFile. If that fails, the next startup finds an ordinary
// stray log.
func (dir *directory) writePreRebuildFile(s StrayLog) {
	note := fmt.Appendf(nil, "%s %d\n", s.TopicPartition, s.RebuildIndex)
	if err := vfs.WriteAtomic(dir.fs, filepath.Join(s.Path, preRebuildFile), note); err != nil {
		dir.o.Logger.Warn("failed to mark the stray log as the previous log of a replica that is being rebuilt",
			"dir", s.Path, "err", err)
	}
}

// readPreRebuildFile fills in a stray log's fields from its preRebuildFile, if it has one.
func (dir *directory) readPreRebuildFile(s *StrayLog) {
	note, err := files.Read(dir.fs, filepath.Join(s.Path, preRebuildFile), files.MaxIdentityFileBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.RebuildIndex = math.MaxUint64 // no metadata image reaches this index, so the log is kept
	}
	var name string
	var index uint64
	_, err = fmt.Sscanf(string(note), "%s %d", &name, &index)
	if tp, kind := files.ParseDirName(name); err == nil && kind == "" {
		s.TopicPartition, s.RebuildIndex = tp, index
	}
}
