package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// A tiered log deletes local segments that are in the archive (the object store), and keeps its log
// start offset. The offsets from Start to LocalStart still belong to the log, but their batches are
// only in the archive. This package never accesses the object store: the caller passes the end of
// the archive in Config.Archive. Recovery cannot read deleted batches, so three files hold what it
// needs to know about them. All three are durable before a segment is deleted:
//
//   - the gap mark karst.archived-below-N allows the first segment to begin at N, above the log
//     start offset;
//   - karst.archived-epochs holds their leader epochs, with a checksum, because no local batch can
//     verify them;
//   - the producer snapshot at the first segment holds their producers and open transactions.

// ArchiveConfig describes the part of a log that is in the object store. The zero value means that
// the log has no archive.
type ArchiveConfig struct {
	// Exists indicates that End and LastEpoch are set. Compaction then stops at End, so that every
	// tombstone is archived.
	Exists    bool
	End       int64 // one past the last archived offset
	LastEpoch int32 // the leader epoch of the last archived record

	// Tiered replaces retention.bytes and retention.ms with LocalBytes and LocalAge. These limits
	// delete only archived segments, and do not raise the log start offset.
	Tiered     bool
	LocalBytes int64         // local.retention.bytes: -1 for no bound
	LocalAge   time.Duration // local.retention.ms: negative for no bound
	// Restoring is set while a restore fills a tiered log. Retention then deletes each segment as
	// soon as it is archived, despite Config.SuspendCleanup, so the log may be larger than the
	// disk.
	Restoring bool
	// Owned reports whether the object store is known to belong to this cluster. Local retention
	// deletes nothing unless it does. It must not block. Nil means no.
	Owned func() bool

	// CatalogOutdated indicates that the archive's catalog is older than the topic's settings; see
	// UploadSource.MayResurrectRecords.
	CatalogOutdated bool

	// Dropped indicates that the archive no longer serves this log. The next run of retention then
	// raises the log start offset to LocalStart.
	Dropped bool
}

// NotLocalError rejects a read of an offset that belongs to the log, but whose batch is only in the
// archive.
type NotLocalError struct{ Offset, LocalStart int64 }

func (e *NotLocalError) Error() string {
	return fmt.Sprintf("offset %d is only in the object store; the local log starts at %d", e.Offset, e.LocalStart)
}

// LocalStart is the first offset that can be read from this broker's disk. It is Start, unless
// local retention has deleted segments. It does not load the log.
func (l *Log) LocalStart() int64 { return l.localStart() }

func (s *state) localStart() int64 {
	base := s.segments.base.Load() // read before the log start, which ordinary retention raises first
	return max(base, s.start.Load())
}

// archivedEnd returns the offset below which local retention may delete segments, or 0. The leader
// epoch at the archive's end must match too: a divergent replica has different records at those
// offsets, and must detect the divergence before it deletes them.
func (s *state) archivedEnd(a *ArchiveConfig) int64 {
	if !a.Exists || s.end.Load() < a.End || s.epochs.Load().at(a.End-1) != a.LastEpoch {
		return 0
	}
	if a.Owned == nil || !a.Owned() || s.mayResurrectRecords(a) {
		return 0
	}
	return a.End
}

// MayResurrectRecords reports whether a tiered log must keep its local segments because reads from
// the archive could bring back records that compaction has removed. A backup may have uploaded
// those records before the topic was tiered. The leader ends this state by writing a new catalog.
// The log must be loaded.
func (l UploadSource) MayResurrectRecords() bool {
	return l.mayResurrectRecords(&l.config.Load().Archive)
}

func (s *state) mayResurrectRecords(a *ArchiveConfig) bool {
	start := s.start.Load()
	return a.CatalogOutdated && start >= s.localStart() && s.removals.CompactedBelow() > start
}

// CheckpointedEpochAt is like Log.EpochAt, but reads only the leader epoch checkpoint if the log is
// not loaded. That file has no checksum, so confirm the result with Log.EpochAt before you remove
// records because of it.
func (l *Log) CheckpointedEpochAt(offset int64) int32 {
	if l.segments.loaded() || offset >= l.End() {
		return l.EpochAt(offset)
	}
	// If the file cannot be read, the epoch is unknown.
	starts, _ := files.ReadEpochFile(l.fs(), l.dir().epochPath())
	return files.EpochAt(starts, offset)
}

// ArchivedState is the state of a log at the end of its archive: offsets, leader epochs and
// producers.
type ArchivedState struct {
	Start, End int64
	Epochs     []files.EpochStart
	Producers  []byte // as producer.EncodeSnapshot writes them
}

// RestartAfterArchive empties a log and continues it at a.End, as if local retention had deleted all
// offsets from a.Start to a.End. The epoch is checked as in TruncateTo.
//
// The change takes effect on disk when the new segment is created. A crash before that leaves a
// prefix of the old log, or an empty log at offset 0.
func (l *Log) RestartAfterArchive(epoch int32, a ArchivedState) error {
	ps, _, ok := producer.DecodeSnapshot(a.Producers, l.config.Load().MaxProducers)
	if !ok || a.Start < 0 || a.Start > a.End {
		return fmt.Errorf("the object store's metadata for offsets %d to %d is invalid: its producer snapshot "+
			"cannot be decoded, or the offset range is invalid", a.Start, a.End)
	}
	ps.FillWriteTimes(0, l.o.Wall().UnixMilli())
	ps.BackfillLeaderEpoch(func() int32 { return files.EpochAt(a.Epochs, a.End-1) })
	return l.restartAt(epoch, a.End, func(int64) error {
		if err := l.truncator.restartAfterArchiveLocked(a, ps); err != nil {
			return err
		}
		return l.removals.afterTruncation()
	})
}

func (t *truncator) restartAfterArchiveLocked(a ArchivedState, ps *producer.State) error {
	if err := t.removeAllLocked(a.End); err != nil {
		return err
	}
	dir := t.dir()
	history := (&epochList{starts: a.Epochs}).truncateEnd(a.End).truncateStart(a.Start)
	for _, step := range []func() error{
		dir.dropAllSnapshots,
		func() error { return vfs.WriteAtomic(dir.fs, dir.snapshotPath(a.End), a.Producers) },
		func() error { return files.WriteArchivedEpochs(dir.fs, dir.archivedEpochsPath(), history.starts) },
		func() error { return t.gaps.deleted.set(dir.fs, dir.path, a.Start) },
		func() error { return t.gaps.archived.raise(dir.fs, dir.path, a.End) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	s, err := dir.createFirstSegment(a.End)
	if err != nil {
		return err
	}
	history.current = files.EpochStart{Epoch: t.epochs.Load().current.Epoch, Start: a.End}
	t.epochs.Store(history)
	t.publishEmptyLogLocked(s, a.Start, ps)
	t.writer.mu.snapshotAt = a.End
	return t.truncateEpochsLocked(a.End)
}

func (d *partitionDir) archivedEpochsPath() string {
	return filepath.Join(d.path, files.ArchivedEpochsFile)
}

// saveArchivedEpochs writes the leader epochs of the offsets below base to karst.archived-epochs,
// unless that file has them already.
func (s *state) saveArchivedEpochs(base int64) error {
	path, start := s.dir().archivedEpochsPath(), s.start.Load()
	want := s.epochs.Load().truncateEnd(base).truncateStart(start).starts
	stored, err := files.ReadArchivedEpochs(s.fs(), path)
	if err == nil && slices.Equal((&epochList{starts: stored}).truncateStart(start).starts, want) {
		return nil
	}
	return files.WriteArchivedEpochs(s.fs(), path, want)
}

// archivedEpochs returns the leader epochs of the offsets below the first segment. If
// karst.archived-epochs is missing or corrupt, it falls back on the parameter stored, which is the
// content of the ordinary epoch file.
func (r *recovery) archivedEpochs(stored []files.EpochStart) (*epochList, error) {
	path := r.dir.archivedEpochsPath()
	starts, err := files.ReadArchivedEpochs(r.dir.fs, path)
	if files.IsCorrupt(err) || errors.Is(err, fs.ErrNotExist) {
		r.o.Logger.Warn("cannot read the leader epochs of tiered records; using the leader epoch checkpoint instead",
			"file", path, "err", err)
		starts, err = stored, nil
	}
	return (&epochList{starts: starts}).truncateEnd(r.segs[0].base), err
}

// restoreArchivedMark recreates karst.archived-below-N for a tiered log whose Karst-specific files
// are missing, for example because only Kafka's file types were copied to this disk. Otherwise the
// log would start at its first segment, and the archive would adopt that start offset and discard
// the older records.
func (r *recovery) restoreArchivedMark() error {
	first := r.segs[0].base
	if r.offsetsGuaranteed() || !r.o.Config.Archive.Tiered || first <= r.requiredStart() {
		return nil
	}
	return r.gaps.archived.raise(r.dir.fs, r.dir.path, first)
}

// checkArchivedProducers reports corruption if a log has archived offsets but no producer snapshot
// at its first segment. A transaction that is still open at that offset would be unknown, and its
// records would look committed.
func (c *completenessCheck) checkArchivedProducers() (*files.CorruptError, error) {
	if len(c.Bases) == 0 || c.lowestStart(c.Bases[0]) >= c.Bases[0] || c.recordedStart() >= c.Bases[0] {
		return nil, nil
	}
	path := files.SegmentPath(c.o.Dir, c.Bases[0], files.SuffixSnapshot)
	if intact, err := snapshotIntact(c.o.FS, path); intact || err != nil {
		return nil, err
	}
	const reason = "the producer state snapshot for the tiered records is missing or corrupt; without the " +
		"snapshot, open transactions in those records would be treated as committed"
	return &files.CorruptError{Path: path, Pos: -1, Reason: reason}, nil
}
