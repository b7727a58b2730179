package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// A tiered log deletes segments that an archive has, and keeps its start. The offsets from Start to
// LocalStart are then still the log's, but their batches are elsewhere. Three files stand in for
// them, and all are durable before a segment goes:
//
//   - the mark karst.archived-below-N says that the first segment may begin at N without the start;
//   - karst.archived-epochs has their leader epochs, with a checksum, as no batch can verify them;
//   - the snapshot at the first segment has their producers and open transactions.

// Archive is what a log knows about its copy in a store. The zero Archive means that there is none.
type Archive struct {
	// Exists says that End and LastEpoch are set. Compaction then stops at End, so that the archive
	// misses no tombstone.
	Exists    bool
	End       int64 // one past the last archived offset
	LastEpoch int32 // of that offset

	// Tiered replaces retention.bytes and retention.ms by the limits below. They delete only what
	// the archive has, and leave the start alone.
	Tiered     bool
	LocalBytes int64         // local.retention.bytes: -1 for no bound
	LocalAge   time.Duration // local.retention.ms: negative for no bound
	// Owned reports whether the store is known to be this cluster's. It must not block. Nil means
	// no.
	Owned func() bool

	// Dropped says that the archive no longer serves this log, so its start is to be its local
	// start.
	Dropped bool
}

// NotLocalError refuses an offset of the log whose batch only the archive has.
type NotLocalError struct{ Offset, LocalStart int64 }

func (e *NotLocalError) Error() string {
	return fmt.Sprintf("offset %d is archived; the local log starts at %d", e.Offset, e.LocalStart)
}

// LocalStart is the first offset that can be read from this broker's disk. It is Start, unless
// local retention has deleted segments. It does not load the log.
func (l *Log) LocalStart() int64 { return l.localStart() }

func (s *state) localStart() int64 {
	base := s.segments.base.Load() // first: ordinary retention raises the start before it
	return max(base, s.start.Load())
}

// archivedEnd returns the offset below which local retention may delete; 0 for none. An end alone
// proves nothing: a diverged replica has other records there, and must find that out first.
func (s *state) archivedEnd(a *Archive) int64 {
	if !a.Exists || s.end.Load() < a.End || s.epochs.Load().at(a.End-1) != a.LastEpoch {
		return 0
	}
	if a.Owned == nil || !a.Owned() {
		return 0
	}
	return a.End
}

// EpochAtRest is Log.EpochAt, but reads only the epoch file of a log that is not loaded. That file
// has no checksum, so confirm an answer with Log.EpochAt before you remove records because of it.
func EpochAtRest(l *Log, offset int64) int32 {
	if l.segments.loaded() || offset >= l.End() {
		return l.EpochAt(offset)
	}
	starts, _ := files.ReadEpochFile(l.fs(), l.dir().epochPath()) // without it the epoch is unknown
	return files.EpochAt(starts, offset)
}

// Archived is a log as of the end of its archive.
type Archived struct {
	Start, End int64
	Epochs     []files.EpochStart
	Producers  []byte // as producer.EncodeSnapshot writes them
}

// RestartAfter empties a log and continues it at a.End, as if local retention had deleted
// everything from a.Start on. The epoch is checked as in TruncateTo.
//
// The creation of the new segment is the one step that commits it. A crash before that leaves a
// prefix of the old log, or an empty log at offset 0.
func RestartAfter(l *Log, epoch int32, a Archived) error {
	ps, _, ok := producer.DecodeSnapshot(a.Producers, l.config.Load().MaxProducers)
	if !ok || a.Start < 0 || a.Start > a.End {
		return fmt.Errorf("the archived state of offsets %d to %d is invalid", a.Start, a.End)
	}
	ps.Touch(l.o.Wall().UnixMilli())
	return l.restartAt(epoch, a.End, func(int64) error {
		if err := l.truncator.restartAfterLocked(a, ps); err != nil {
			return err
		}
		return l.removals.truncated()
	})
}

func (t *truncator) restartAfterLocked(a Archived, ps *producer.State) error {
	if err := t.removeAllLocked(a.End); err != nil {
		return err
	}
	dir := t.dir()
	history := (&epochList{starts: a.Epochs}).truncateEnd(a.End).truncateStart(a.Start)
	for _, step := range []func() error{
		dir.dropAllSnapshots,
		func() error { return vfs.WriteAtomic(dir.fs, dir.snapshotPath(a.End), a.Producers) },
		func() error { return files.WriteSealedEpochs(dir.fs, dir.archivedEpochsPath(), history.starts) },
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
	t.beginLocked(s, a.Start, ps)
	t.writer.mu.snapshotAt = a.End
	return t.truncateEpochsLocked(a.End)
}

func (d *partitionDir) archivedEpochsPath() string {
	return filepath.Join(d.path, files.ArchivedEpochsFile)
}

// saveArchivedEpochs stores the epochs below base, unless the file has them already.
func (s *state) saveArchivedEpochs(base int64) error {
	path, start := s.dir().archivedEpochsPath(), s.start.Load()
	want := s.epochs.Load().truncateEnd(base).truncateStart(start).starts
	stored, err := files.ReadSealedEpochs(s.fs(), path)
	if err == nil && slices.Equal((&epochList{starts: stored}).truncateStart(start).starts, want) {
		return nil
	}
	return files.WriteSealedEpochs(s.fs(), path, want)
}

// archivedEpochs returns the epochs below the first segment. stored is the content of the epoch
// file, which serves if their own file is lost.
func (r *recovery) archivedEpochs(stored []files.EpochStart) (*epochList, error) {
	path := r.dir.archivedEpochsPath()
	starts, err := files.ReadSealedEpochs(r.dir.fs, path)
	if files.IsCorrupt(err) || errors.Is(err, fs.ErrNotExist) {
		r.o.Logger.Warn("taking the archived leader epochs from the epoch file", "file", path, "err", err)
		starts, err = stored, nil
	}
	return (&epochList{starts: starts}).truncateEnd(r.segs[0].base), err
}

// checkArchivedProducers returns damage if a log has archived offsets but no snapshot of them. A
// transaction that is open there would be forgotten, and its records would pass for committed.
func (c *completeness) checkArchivedProducers() (*files.CorruptError, error) {
	if len(c.Bases) == 0 || c.lowestStart(c.Bases[0]) >= c.Bases[0] || c.recordedStart() >= c.Bases[0] {
		return nil, nil
	}
	path := files.SegmentPath(c.o.Dir, c.Bases[0], files.SuffixSnapshot)
	if intact, err := snapshotIntact(c.o.FS, path); intact || err != nil {
		return nil, err
	}
	const reason = "the producer state of the archived records is missing or damaged; " +
		"without it, transactions that are open there count as committed"
	return &files.CorruptError{Path: path, Pos: -1, Reason: reason}, nil
}
