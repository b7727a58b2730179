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

// A follower that must copy its log again keeps the old log until the copy is in sync: if all other
// replicas are lost meanwhile, the old log is all that is left. Such a replaced log is a stray with
// one more file, which keeps it from expiring.

// preRebuildFile holds the partition's name and Stray.RebuildIndex.
const preRebuildFile = "karst.replaced"

// QuarantineForRebuild sets a partition's log aside as a replaced log. The next Open creates an empty one. The
// unfinished copy of an earlier replaced log is deleted instead. index is the caller's position in
// the metadata log.
func (d *Dirs) QuarantineForRebuild(tp files.TopicPartition, index uint64) error {
	again := d.hasStray(func(s StrayLog) bool { return s.RebuildIndex > 0 && s.TopicPartition == tp })
	if log, open := d.Get(tp); again && open && log.Mark().Causes&incomplete.Rebuilding != 0 {
		return d.Delete(tp)
	}
	return d.removeAt(tp, files.SuffixStray, max(1, index))
}

// HasPreRebuildLogs reports whether some stray is a replaced log. It does not read the disk.
func (d *Dirs) HasPreRebuildLogs() bool {
	return d.hasStray(func(s StrayLog) bool { return s.RebuildIndex > 0 })
}

// EndRebuild makes an ordinary stray of a replaced log. Its StrayTTL begins now.
func (d *Dirs) EndRebuild(s StrayLog) error {
	dir, err := d.dirOfStray(s)
	if err != nil || s.RebuildIndex == 0 {
		return err
	}
	// No sync: after a power cut, the caller finds a replaced log again.
	if err := dir.fs.Remove(filepath.Join(s.Path, preRebuildFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.o.Logger.Warn("keeping the previous log of a rebuilt replica as a stray log",
		"topic", s.Topic, "partition", s.Partition, "dir", s.Path)
	dir.strays.update(s.Path, func(s *StrayLog) { s.RebuildIndex = 0 })
	timeutil.Wake(dir.deletions.wake)
	return nil
}

// writePreRebuildFile writes the preRebuildFile. If that fails, the next start finds an ordinary stray.
func (dir *directory) writePreRebuildFile(s StrayLog) {
	note := fmt.Appendf(nil, "%s %d\n", s.TopicPartition, s.RebuildIndex)
	if err := vfs.WriteAtomic(dir.fs, filepath.Join(s.Path, preRebuildFile), note); err != nil {
		dir.o.Logger.Warn("failed to mark the stray log as the previous log of a replica that is being rebuilt",
			"dir", s.Path, "err", err)
	}
}

// readPreRebuildFile completes a stray from its preRebuildFile, if it has one.
func (dir *directory) readPreRebuildFile(s *StrayLog) {
	note, err := files.Read(dir.fs, filepath.Join(s.Path, preRebuildFile), files.MaxMetaBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.RebuildIndex = math.MaxUint64 // no image is that new, so the log stays
	}
	var name string
	var index uint64
	_, err = fmt.Sscanf(string(note), "%s %d", &name, &index)
	if tp, kind := files.ParseDirName(name); err == nil && kind == "" {
		s.TopicPartition, s.RebuildIndex = tp, index
	}
}
