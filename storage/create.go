package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// create makes the directory of a new partition. If it is part of a bulk creation (many), create
// syncs nothing, provided that syncDisks can later sync the whole file system for all the new logs.
func (d *Dirs) create(j *openJob, many bool) (err error) {
	s, r := j.slot, *j.r
	if !files.ValidTopic(r.Topic) || r.Partition < 0 {
		return fmt.Errorf("%q is not a valid partition name", r.TopicPartition)
	}
	dir, err := d.chooseDir(r)
	if err != nil {
		return err
	}
	defer func() { d.table.endCreation(s, dir, r.TopicID, err == nil) }()
	if stall := dir.watch.stalled.Load(); stall != nil {
		return stall
	}
	if err := dir.reuseName(r.TopicPartition); err != nil {
		return err
	}
	if err := dir.makePartitionDir(r); err != nil {
		return err
	}
	sharesSync := many && dir.disk != nil
	if err := dir.writeTopicID(r, sharesSync); err != nil {
		return err
	}
	j.sharesSync = sharesSync
	s.hint = dirstate.RecoveryHints{Offsets: dirstate.NoCheckpointOffsets(), Clean: true, Created: true, Tracked: true, SameBoot: true}
	return nil
}

// writeTopicID writes partition.metadata into a new directory. If a crash loses or tears the file
// before the log is used, the next open writes it again.
func (dir *directory) writeTopicID(r OpenLogRequest, sharesSync bool) error {
	if r.TopicID.IsZero() {
		return nil
	}
	path := filepath.Join(dir.path, r.TopicPartition.String(), files.PartitionMetadataFile)
	content := files.PartitionMetadata{TopicID: r.TopicID}.Encode()
	if !sharesSync {
		return vfs.ReplaceWithoutDirSync(dir.fs, path, content) // creating the first segment syncs the directory
	}
	err := files.WriteUnsynced(dir.fs, path, content)
	if err != nil {
		_ = dir.fs.Remove(path) // otherwise a retry would mistake the file for a leftover of an earlier log
	}
	return err
}

// chooseDir chooses the directory for a new log: the one with the fewest logs among the writable
// directories, or among all online ones if none is writable. Logs are created in parallel, so the
// new one counts from now on. The caller must call slotTable.endCreation.
func (d *Dirs) chooseDir(r OpenLogRequest) (*directory, error) {
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	var best *directory
	for _, dir := range d.dirsForNewLogs() {
		if err := dir.offline(); err != nil {
			if !r.New && !dir.scanned {
				return nil, err // the log may already exist in the offline directory
			}
			continue
		}
		ok := dir.writable()
		if best == nil || ok && !best.writable() || ok == best.writable() && dir.count < best.count {
			best = dir
		}
	}
	if best == nil {
		return nil, d.dirs[0].offline()
	}
	best.count++
	return best, nil
}

// dirsForNewLogs returns the directories that may get new logs: those that are not in
// cordoned.log.dirs. If that leaves no online directory, it returns all.
func (d *Dirs) dirsForNewLogs() []*directory {
	cordoned := d.limits.Load().Cordoned
	open := slices.DeleteFunc(slices.Clone(d.dirs), func(dir *directory) bool {
		return dir.offline() == nil && slices.ContainsFunc(cordoned, func(path string) bool {
			return path == "*" || dir.isAt(path)
		})
	})
	if slices.ContainsFunc(open, func(dir *directory) bool { return dir.offline() == nil }) {
		return open
	}
	return d.dirs
}

func (d *Dirs) isCordoned(dir *directory) bool { return !slices.Contains(d.dirsForNewLogs(), dir) }

// isAt reports whether a relative or absolute path names the directory.
func (dir *directory) isAt(path string) bool { return AbsolutePath(path) == AbsolutePath(dir.path) }

// AbsolutePath returns the absolute path of a log directory, if the working directory is known.
func AbsolutePath(path string) string {
	abs, _ := filepath.Abs(path)
	return cmp.Or(abs, filepath.Clean(path))
}

// syncNewDirEntries makes the names of new partition directories durable, with one sync for each
// log directory.
func (d *Dirs) syncNewDirEntries(jobs []openJob) {
	errs := map[*directory]error{}
	for i := range jobs {
		j := &jobs[i]
		if !j.created || j.sharesSync || j.err != nil {
			continue
		}
		dir := j.slot.dir
		err, done := errs[dir]
		if !done {
			err = dir.fs.SyncDir(dir.path)
			errs[dir] = err
		}
		j.err = err
	}
}

// makePartitionDir makes the directory of a new partition. It accepts an existing directory only if
// an interrupted creation of the same partition has left it, and never empties one.
func (dir *directory) makePartitionDir(r OpenLogRequest) error {
	dir.createMu.Lock()
	defer dir.createMu.Unlock()
	name := r.TopicPartition.String()
	path := filepath.Join(dir.path, name)
	entries, err := dir.fs.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return dir.fs.MkdirAll(path, 0o755)
	}
	siblings, serr := dir.fs.ReadDir(dir.path)
	if err := cmp.Or(err, serr); err != nil {
		return err
	}
	siblings = slices.DeleteFunc(siblings, func(e fs.DirEntry) bool { return !strings.EqualFold(e.Name(), name) })
	if len(siblings) == 1 && siblings[0].Name() != name {
		return fmt.Errorf("%s and %s would share a directory, because the file system of %s is case-insensitive; use "+
			"a different topic name",
			name, siblings[0].Name(), dir.path)
	}
	m, err := files.ReadPartitionMetadata(dir.fs, path)
	sameTopic := err == nil && m.TopicID == r.TopicID
	for _, e := range entries {
		if _, _, segment := files.ParseSegmentName(e.Name()); segment || !sameTopic && e.Name() != files.PartitionMetadataFile+files.SuffixTmp {
			return fmt.Errorf("cannot create a log in %s: it contains %s from an earlier log; move the directory elsewhere",
				path, e.Name())
		}
	}
	return nil
}
