package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// ForeignDirError is returned for a log directory that belongs to another cluster or node.
type ForeignDirError struct {
	Path      string
	Kind      string // "cluster" or "node"
	Want, Got string
}

func (e *ForeignDirError) Error() string {
	return fmt.Sprintf("log directory %s belongs to %s %s, but this broker's %s id is %s",
		e.Path, e.Kind, e.Got, e.Kind, e.Want)
}

// EmptyDirError indicates that a log directory is empty although the node has run before. Most
// likely its disk is not mounted, and using the directory would hide that.
type EmptyDirError struct{ Path string }

func (e *EmptyDirError) Error() string {
	return fmt.Sprintf("log directory %s is empty, but this broker has run before; check that the disk is mounted. "+
		"If the disk is new, create a file named %s in the directory",
		e.Path, newDiskFile)
}

// newDiskFile is a file that an operator creates in an empty log directory to confirm that it is
// meant to be empty.
const newDiskFile = "karst.new"

// identifyDirs locks all directories and verifies their owner. A returned error aborts startup; an
// unusable directory only goes offline.
func (st *startup) identifyDirs() error {
	records := make([]*dirstate.StartupRecord, len(st.dirs))
	var empty []*directory
	for i, dir := range st.dirs {
		if slices.ContainsFunc(st.dirs[:i], func(o *directory) bool { return o.key == dir.key }) {
			return fmt.Errorf("log directory %s is configured twice", dir.path)
		}
		fresh, err := st.lockAndIdentify(dir, &records[i])
		var foreign *ForeignDirError
		switch {
		case errors.As(err, &foreign), errors.Is(err, vfs.ErrLocked):
			return err
		case err != nil:
			dir.watch.fail(err)
		case fresh:
			empty = append(empty, dir)
		}
	}
	for _, dir := range empty {
		err := st.initEmpty(dir, records)
		if err != nil {
			dir.watch.fail(err)
		}
	}
	return st.rejectDuplicateIDs()
}

// lockAndIdentify locks one directory, reads its start record and verifies its owner. fresh means
// that the directory is empty and has no owner yet.
func (st *startup) lockAndIdentify(dir *directory, record **dirstate.StartupRecord) (fresh bool, err error) {
	if _, err := dir.fs.Stat(dir.path); errors.Is(err, fs.ErrNotExist) && st.o.HasRunBefore && len(st.dirs) == 1 {
		return false, &EmptyDirError{dir.path}
	}
	if err := files.MakeDir(st.o.FS, dir.path); err != nil {
		return false, err
	}
	if dir.lock, err = dir.fs.Lock(filepath.Join(dir.path, lockFile)); err != nil {
		return false, fmt.Errorf("cannot lock log directory %s: %w", dir.path, err)
	}
	if *record, err = dirstate.ReadStartupRecord(dir.fs, dir.path); err != nil {
		return false, err
	}
	m, merr := files.ReadMetaProperties(dir.fs, dir.path)
	var corrupt *files.CorruptError
	missing := errors.Is(merr, fs.ErrNotExist)
	switch {
	case merr == nil && st.checkOwner(dir, m) == nil && !m.DirectoryID.IsZero():
		dir.id = m.DirectoryID
		return false, nil
	case merr != nil && !missing && !errors.As(merr, &corrupt):
		return false, merr
	}
	if r := *record; r != nil && st.checkOwner(dir, r.Meta) == nil {
		st.o.Logger.Warn("rewriting a missing or corrupt meta.properties", "dir", dir.path, "err", merr)
		dir.id = r.Meta.DirectoryID
		return false, files.WriteMetaProperties(dir.fs, dir.path, r.Meta, st.o.Wall())
	}
	switch {
	case merr == nil && st.checkOwner(dir, m) == nil:
		return false, st.assignID(dir, m.Version) // Kafka wrote the file before directories had ids
	case merr == nil:
		return false, st.checkOwner(dir, m)
	case missing && *record == nil:
		return dir.isEmpty()
	case missing:
		return false, st.checkOwner(dir, (*record).Meta)
	}
	return false, merr
}

// checkOwner returns a *ForeignDirError for a directory of another cluster or node.
func (st *startup) checkOwner(dir *directory, m files.MetaProperties) error {
	if m.ClusterID != st.o.ClusterID && m.ClusterID != "" {
		return &ForeignDirError{dir.path, "cluster", st.o.ClusterID, m.ClusterID}
	}
	if m.NodeID != st.o.NodeID {
		return &ForeignDirError{dir.path, "node", strconv.Itoa(int(st.o.NodeID)), strconv.Itoa(int(m.NodeID))}
	}
	return nil
}

// isEmpty checks a log directory that has no meta.properties. It returns true if the directory
// holds no partitions, and otherwise an error, because partitions of an unknown owner must not be
// used.
func (dir *directory) isEmpty() (bool, error) {
	entries, err := dir.fs.ReadDir(dir.path)
	if err != nil {
		return false, err
	}
	for _, e := range entries {
		if _, kind := files.ParseDirName(e.Name()); e.IsDir() && kind != "?" {
			return false, fmt.Errorf("cannot determine which broker owns log directory %s: it contains partitions, "+
				"such as %s, but no %s", dir.path, e.Name(),
				files.MetaPropertiesFile)
		}
	}
	return true, nil
}

// initEmpty initializes an empty directory. It fails if the node may have used that path before,
// because the disk is then probably not mounted. An operator can override this check with
// newDiskFile.
func (st *startup) initEmpty(dir *directory, records []*dirstate.StartupRecord) error {
	known, asked := false, false
	for _, r := range records {
		if r != nil {
			_, has := r.Siblings[dir.key]
			known, asked = known || has, true
		}
	}
	note := filepath.Join(dir.path, newDiskFile)
	_, err := dir.fs.Stat(note)
	if st.o.HasRunBefore && (known || !asked) && err != nil {
		return &EmptyDirError{dir.path}
	}
	if nerr := st.assignID(dir, 1); nerr != nil {
		return nerr
	}
	if err == nil {
		st.o.Logger.Warn("initializing an empty log directory", "dir", dir.path)
		return dir.fs.Remove(note)
	}
	return nil
}

// assignID gives the directory an id. An imported meta.properties keeps its version, because a Kafka
// with ZooKeeper starts only on version 0.
func (st *startup) assignID(dir *directory, version int) error {
	id, err := uuid.New(st.o.Rand)
	if err != nil {
		return err
	}
	dir.id = id
	m := files.MetaProperties{Version: version, ClusterID: st.o.ClusterID, NodeID: st.o.NodeID, DirectoryID: id}
	return files.WriteMetaProperties(dir.fs, dir.path, m, st.o.Wall())
}

// rejectDuplicateIDs takes a directory offline if it has the same id as another directory, of which
// it must be a copy.
func (st *startup) rejectDuplicateIDs() error {
	for i, dir := range st.dirs {
		for _, other := range st.dirs[:i] {
			if dir.offline() == nil && other.offline() == nil && dir.id == other.id {
				dir.watch.fail(fmt.Errorf("log directory %s is a copy of %s: both have id %s", dir.path, other.path, dir.id))
			}
		}
	}
	return nil
}

// beginRun writes the karst.start file of this run of the broker into a log directory.
func (st *startup) beginRun(dir *directory, last *dirstate.State) error {
	if st.incarnation.IsZero() {
		id, err := uuid.New(st.o.Rand)
		if err != nil {
			return err
		}
		st.incarnation = id
	}
	siblings := map[string]uuid.UUID{}
	old := last.Start
	for _, other := range st.dirs {
		if other.offline() == nil {
			siblings[other.key] = other.id
		} else if old != nil && !old.Siblings[other.key].IsZero() {
			siblings[other.key] = old.Siblings[other.key]
		}
	}
	dir.start = dirstate.StartupRecord{
		Meta:        files.MetaProperties{Version: 1, ClusterID: st.o.ClusterID, NodeID: st.o.NodeID, DirectoryID: dir.id},
		Incarnation: st.incarnation, Boot: st.o.BootID(), Siblings: siblings, KnownRuns: earlierRuns(old), Previous: old,
	}
	if lost := st.missingLogDir(old); lost != "" {
		st.o.Logger.Warn("log directory is missing; its replicas must be copied again from other brokers", "dir", lost)
		dir.start.KnownRuns = nil
	}
	dir.start.MayHaveLostUnsynced = old != nil && (len(old.KnownRuns) > 0 && old.MayHaveLostUnsynced || !dir.clean && !dir.start.SameBoot())
	if err := dir.recordLastRun(last); err != nil {
		return err
	}
	return dir.start.Write(dir.fs, dir.path)
}

// missingLogDir returns the path of a log directory that the broker used in its last run but that
// is missing in this run, or "". An offline directory does not count, because opening its logs
// fails.
func (st *startup) missingLogDir(last *dirstate.StartupRecord) string {
	if last == nil {
		return ""
	}
	for _, path := range slices.Sorted(maps.Keys(last.Siblings)) {
		here := slices.ContainsFunc(st.dirs, func(dir *directory) bool {
			if dir.offline() != nil {
				return dir.key == path
			}
			return dir.id == last.Siblings[path]
		})
		if !here {
			return path
		}
	}
	return ""
}
