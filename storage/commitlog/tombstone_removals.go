package commitlog

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// suffixRemoved is the suffix of the empty file whose name stores TombstoneRemovals.below, as a
// segment's name stores its base offset. It ends in .tmp on purpose: earlier versions compact
// without raising the offset, and they delete .tmp files when they load a log. So the file is never
// out of date, only missing.
const suffixRemoved = ".removed" + files.SuffixTmp

// TombstoneRemovals records the removal offset of a log: the offset below which compaction has
// removed tombstones and transaction markers.
//
// A replica that has a record and never receives its tombstone or marker keeps a deleted key, or an
// open transaction, indefinitely. So a leader sends the result of OffsetAndVersion with every
// fetch response, and the replication logic decides whether the follower must rebuild its log. The
// offset is durable before anything is removed, so a restart cannot hide a removal.
type TombstoneRemovals struct {
	log *Log

	// below is the removal offset: one past the highest offset of a removed tombstone or marker. A
	// follower takes this offset from its leader before it appends the records around the gap. So
	// the offset lies above the log end while the follower is still catching up.
	below atomic.Int64
	// the leader's removal version in the last appended fetch response; 0 for none
	inheritedVersion atomic.Int64
	keepFrom         atomic.Pointer[func() int64]

	// version changes with every removal, even if below stays the same. It is random, so that no
	// other replica and no other run of the process has the same value. The lock makes it change
	// together with the list of segments.
	version struct {
		sync.Mutex
		n int64
	}
	file struct {
		sync.Mutex
		stored bool // a file stores the offset below; otherwise that offset is an estimate
	}
}

// TombstoneRemovals returns the state that tracks how far compaction has removed tombstones and
// transaction markers from the log.
func (l *Log) TombstoneRemovals() *TombstoneRemovals { return l.removals }

// OffsetAndVersion returns one past the highest offset at which a tombstone or marker may be
// missing, and a positive version that changes with each removal. If two calls return the same
// result, nothing was removed during a read between them. below is 0 until the log is loaded.
func (r *TombstoneRemovals) OffsetAndVersion() (below, version int64) {
	r.version.Lock()
	defer r.version.Unlock()
	return min(r.below.Load(), r.log.End()), r.version.n
}

// InheritFromLeader must be called before a follower appends a fetch response. If the response has
// records from below the leader's removal offset (see OffsetAndVersion), below is that offset, and
// otherwise 0. version is the leader's removal version, which InheritedVersion returns later.
func (r *TombstoneRemovals) InheritFromLeader(below, version int64) error {
	if below > 0 {
		l := r.log
		if err := l.readyToWrite(); err != nil {
			return err
		}
		l.writer.mu.Lock() // so that a move cannot switch directories meanwhile
		err := l.health.writeFailed(r.raise(below))
		l.writer.mu.Unlock()
		l.health.reportOffline()
		if err != nil {
			return err
		}
		r.publishNewVersion(func() {})
	}
	r.inheritedVersion.Store(version)
	return nil
}

// InheritedVersion returns the leader's removal version that was last passed to InheritFromLeader.
// It is 0 after a restart or a truncation.
func (r *TombstoneRemovals) InheritedVersion() int64 { return r.inheritedVersion.Load() }

// CompactedBelow returns the offset below which superseded records may be missing from this log,
// because of compaction either here or on the leader from which it was replicated. The log must be
// loaded.
func (r *TombstoneRemovals) CompactedBelow() int64 {
	l := r.log
	// Only committed records are compacted. But in a log that Kafka wrote, gaps are recorded as
	// possible up to the log end.
	copied := min(l.gaps.skipped.get(), l.HighWatermark())
	return min(l.End(), max(l.compactor.CompactedUpTo(), l.gaps.compacted.get(), copied))
}

// SetKeepFromOffset makes compaction keep the tombstones and markers from the offset that f
// returns. It calls f before each group of segments, with no lock but the compactor's.
func (r *TombstoneRemovals) SetKeepFromOffset(f func() int64) { r.keepFrom.Store(&f) }

func (r *TombstoneRemovals) keptFrom() int64 {
	if f := r.keepFrom.Load(); f != nil {
		return (*f)()
	}
	return noLimit
}

// publishNewVersion calls the function publish, which removes records, and picks a new removal
// version, both under the version's lock. OffsetAndVersion therefore never returns the old version
// once readers can see what publish has changed.
func (r *TombstoneRemovals) publishNewVersion(publish func()) {
	r.version.Lock()
	defer r.version.Unlock()
	publish()
	r.version.n = 1 + rand.Int64N(noLimit)
}

// load sets the offset below which tombstones were removed. found is the offset in the name of the
// .removed.tmp file, or -1 if there is no such file. Without the file, another program may have
// removed tombstones wherever it compacted. The same holds unless Options.GapsTracked is set, because
// Kafka compacts and leaves the file as it is.
func (r *TombstoneRemovals) load(found int64, tracked bool) error {
	r.file.Lock()
	defer r.file.Unlock()
	r.file.stored = found >= 0
	r.below.Store(max(0, found))
	switch {
	case found < 0:
		r.below.Store(r.CompactedBelow())
	case !tracked:
		return r.setLocked(max(found, r.CompactedBelow()))
	}
	return nil
}

// raise stores a new removal offset, unless a higher one is known. raise(0) only ensures that the
// file exists. It must precede anything that changes the result of CompactedBelow, because without
// the file the offset would be estimated from that result after a restart.
func (r *TombstoneRemovals) raise(below int64) error {
	r.file.Lock()
	defer r.file.Unlock()
	return r.setLocked(max(below, r.below.Load()))
}

// lowerTo lowers the offset below which tombstones were removed to the log end offset end, if it is
// higher. New records will be written from end on, and compaction has removed none of those.
func (r *TombstoneRemovals) lowerTo(end int64) error {
	if r.below.Load() <= end {
		return nil
	}
	r.file.Lock()
	defer r.file.Unlock()
	return r.setLocked(min(end, r.below.Load()))
}

// afterTruncation updates the state of removed tombstones and markers after a truncation of the
// log.
func (r *TombstoneRemovals) afterTruncation() error {
	r.inheritedVersion.Store(0)
	r.publishNewVersion(func() {})
	return files.IgnoreDiskFull(r.lowerTo(r.log.End()))
}

func (r *TombstoneRemovals) setLocked(below int64) error {
	old := r.below.Load()
	if r.file.stored && below == old {
		return nil
	}
	dir := r.log.dir()
	path := files.SegmentPath(dir.path, below, suffixRemoved)
	err := dir.fs.Rename(files.SegmentPath(dir.path, old, suffixRemoved), path)
	if errors.Is(err, fs.ErrNotExist) {
		err = files.WriteUnsynced(dir.fs, path, nil)
	}
	if err != nil {
		return err
	}
	r.below.Store(below) // the file's name has the new offset now, even if the sync fails
	err = dir.sync()
	r.file.stored = err == nil
	return err
}

// copyTo stores the offset below which tombstones were removed in the directory that the log moves
// to.
func (r *TombstoneRemovals) copyTo(fsys vfs.FS, dir string) error {
	r.file.Lock()
	defer r.file.Unlock()
	if !r.file.stored && r.below.Load() == 0 {
		return nil
	}
	err := files.WriteUnsynced(fsys, filepath.Join(dir, files.SegmentName(r.below.Load())+suffixRemoved), nil)
	return errors.Join(err, fsys.SyncDir(dir))
}
