package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/journal"
)

// startup locks, identifies and scans the directories for OpenDirs. Nothing else runs yet, so it needs no mutex.
type startup struct {
	*env
	// unaccounted holds the partitions that a checkpoint lists but that have no directory, if there
	// is no manifest to show whether they were deleted.
	unaccounted  map[files.TopicPartition]bool
	placeholders map[string]LossReport // see findEmptyPlaceholders
}

func (st *startup) run() error {
	if err := st.identifyDirs(); err != nil {
		return err
	}
	states := make([]*dirstate.State, len(st.dirs))
	for i, dir := range st.dirs {
		var err error
		if states[i], err = st.scan(dir); err != nil {
			dir.watch.fail(err)
		}
	}
	st.placeholders = st.findEmptyPlaceholders(states)
	var errs []error
	for i, dir := range st.dirs {
		if err := dir.offline(); err != nil {
			dir.offlineHandled.Store(true)
			errs = append(errs, err)
			continue
		}
		if err := st.startUsingDir(dir, states[i]); err != nil {
			dir.watch.fail(err)
			dir.offlineHandled.Store(true)
			errs = append(errs, dir.offline())
		}
	}
	for _, err := range errs {
		if len(errs) == len(st.dirs) {
			return fmt.Errorf("no usable log directory: %w", errors.Join(errs...))
		}
		st.o.Logger.Error("log directory is offline", "err", err)
	}
	st.dismissDisprovedLosses()
	st.quarantineDuplicateLogs()
	return nil
}

// scan reads a directory's recorded state and creates the slots of its partitions.
func (st *startup) scan(dir *directory) (*dirstate.State, error) {
	last, err := dir.loadState()
	if err == nil {
		last, err = dir.recoverWrites(last)
	}
	if err != nil {
		return nil, err
	}
	if err := errors.Join(journal.DeleteObsoleteFiles(dir.fs, dir.path, last.Entries), dir.loadLosses()); err != nil {
		return nil, err
	}
	dir.clean = last.Shutdown.Clean
	var found []*slot
	for _, e := range last.Entries {
		if !vfs.IsDir(dir.fs, dir.path, e) {
			continue
		}
		path := filepath.Join(dir.path, e.Name())
		tp, kind := files.ParseDirName(e.Name())
		switch kind {
		case files.DirSuffixDelete, files.DirSuffixFuture:
			// The copy of an unfinished move can be deleted, because its original is in another
			// directory.
			dir.deletions.add(deletedDir{path: path, due: st.o.Mono()})
		case files.DirSuffixStray:
			if files.IsRetainedDirName(e.Name()) {
				dir.retained.found = append(dir.retained.found, path)
			} else {
				dir.addStray(path, nil)
			}
		case "":
			found = append(found, &slot{tp: tp, dir: dir})
		}
	}
	errs := make([]error, len(found))
	var growing sync.WaitGroup
	defer growing.Wait()
	if len(found) >= st.o.SharedSyncThreshold {
		growing.Go(func() { vfs.GrowDescriptorTable(min(len(found), st.o.MaxOpenFiles)) })
	}
	tasks.RunParallel(st.o.SyncWorkers, len(found), func(i int) { errs[i] = found[i].loadRecordedState(last) })
	for i, s := range found {
		if errs[i] != nil {
			return nil, errs[i]
		}
		st.addFoundPartition(s, last)
	}
	return last, nil
}

// loadState reads what the last run has recorded in the directory and about it.
func (dir *directory) loadState() (*dirstate.State, error) {
	last, err := dirstate.Load(dir.fs, dir.path, dir.o.BootID(), dir.o.Logger)
	if err != nil {
		return nil, err
	}
	last.HadIOError = last.HadIOError || dir.hasFailureMarkerInDataDir()
	return last, nil
}

// loadRecordedState fills in the topic id of a partition that is on disk, and what the log
// directory's files record about it.
func (s *slot) loadRecordedState(last *dirstate.State) (err error) {
	s.hint, s.checkpointed = last.RecoveryHints(s.tp), last.CheckpointOffsets(s.tp)
	if known, ok := last.Shutdown.Logs[s.tp]; ok {
		s.id = known.ID
		return nil
	}
	s.id, err = s.dir.topicIDOf(s.tp)
	return err
}

// addFoundPartition puts the slot of a partition that is on disk into the table.
func (st *startup) addFoundPartition(s *slot, last *dirstate.State) {
	dir, tp := s.dir, s.tp
	if s.id.IsZero() && !last.ListsPartition(s.path()) && dir.fs.Remove(s.path()) == nil {
		// The partition's directory was empty, left by an interrupted creation or deletion. A new topic
		// must not inherit its checkpoints.
		return
	}
	if first := st.table.mu.slots[tp]; first != nil {
		base, _ := first.lastSegment()
		drained := base < 0 && first.id.IsZero()                  // an interrupted moveFiles has emptied this directory
		if (s.id == first.id || drained) && s.longerThan(first) { // an interrupted move left both
			first.removeLocked()
			st.table.addLocked(s)
			first, s = s, first
			first.duplicates = append(s.duplicates, s)
		} else {
			first.duplicates = append(first.duplicates, s)
		}
		st.o.Logger.Error("replica exists in two log directories; using the longer log with the correct topic id",
			"topic", tp.Topic, "partition", tp.Partition, "dir", first.dir.path, "second", s.dir.path)
		return
	}
	st.table.addLocked(s)
}

// longerThan reports whether the log of s is longer than that of other, based on file names and
// sizes.
func (s *slot) longerThan(other *slot) bool {
	base, size := s.lastSegment()
	otherBase, otherSize := other.lastSegment()
	return base > otherBase || base == otherBase && size > otherSize
}

// lastSegment is the base offset and the size of a partition's last segment; -1 when there is none.
func (s *slot) lastSegment() (base, size int64) {
	base = -1
	entries, err := s.dir.fs.ReadDir(s.path())
	if err != nil {
		return -1, 0
	}
	for _, e := range entries { // sorted by name, so the last match is the last segment
		if b, suffix, ok := files.ParseSegmentName(e.Name()); ok && suffix == files.SuffixLog {
			if i, err := e.Info(); err == nil {
				base, size = b, i.Size()
			}
		}
	}
	return base, size
}

// topicIDOf reads a partition's topic id. It returns zero if partition.metadata is missing or
// corrupt.
func (dir *directory) topicIDOf(tp files.TopicPartition) (uuid.UUID, error) {
	m, err := files.ReadPartitionMetadata(dir.fs, filepath.Join(dir.path, tp.String()))
	var corrupt *files.CorruptError
	switch {
	case errors.As(err, &corrupt):
		dir.o.Logger.Warn("rewriting a corrupt partition.metadata file",
			"topic", tp.Topic, "partition", tp.Partition, "err", err)
		return uuid.UUID{}, nil
	case errors.Is(err, fs.ErrNotExist):
		return uuid.UUID{}, nil
	}
	return m.TopicID, err
}

// startUsingDir starts to use a log directory that has been scanned. It writes a new karst.start
// file, and then removes the markers of a clean shutdown. Both changes are on disk before any log
// is opened. If a marker cannot be removed, the directory goes offline, because the marker would
// make a later crash look like a clean shutdown (KAFKA-10101).
func (st *startup) startUsingDir(dir *directory, last *dirstate.State) (err error) {
	st.addMissingPartitions(dir, last)
	dir.disk, err = dir.fs.OpenDisk(dir.path)
	if dir.offline() != nil {
		return err
	} else if err != nil {
		st.o.Logger.Debug("logs are synced one by one", "dir", dir.path, "err", err)
		dir.disk = nil
	}
	if err := st.beginRun(dir, last); err != nil {
		return err
	}
	if err := errors.Join(dir.loadRegistrations(), dir.markLogs(st.placeholders)); err != nil {
		return err
	}
	if err := dirstate.RemoveShutdownMarkers(dir.fs, dir.path); err != nil {
		return err
	}
	dir.scanned = true
	dir.journal.open(journalMinFileBytes)
	dir.queue = dir.o.Devices.QueueFor(dir.fs, dir.path)
	if info, err := dir.fs.Stat(dir.path); err == nil {
		dir.root, dir.device = info, vfs.Device(info)
	}
	if _, err := dir.fs.Stat(filepath.Join(dir.path, ballastFile)); err == nil {
		dir.hasBallast.Store(true)
	}
	dir.measureSpace()
	return nil
}

// addMissingPartitions handles the partitions that a log directory's files list but that have no
// directory there. If no other directory holds such a partition either, it gets a slot, and so
// keeps its checkpoints, until it is deleted or repaired.
func (st *startup) addMissingPartitions(dir *directory, last *dirstate.State) {
	for tp, id := range last.MissingPartitions {
		if st.table.mu.slots[tp] == nil {
			st.table.addLocked(&slot{tp: tp, dir: dir, id: id, hint: last.RecoveryHints(tp), checkpointed: last.CheckpointOffsets(tp)})
		}
	}
	for tp, offsets := range last.Checkpoints {
		s := st.table.mu.slots[tp]
		if s == nil || s.dir != dir {
			dir.checkpoints.stale[tp] = checkpointsWith(offsets)
		}
		if s == nil && last.ManifestEntries == nil && !dir.clean && offsets[dirstate.CheckpointHighWatermark] > 0 {
			st.unaccounted[tp] = true
		}
	}
}
