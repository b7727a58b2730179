package inspect

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// Repair discards the unreadable records of a log, so that the rest can be served, and marks the
// log as incomplete. Empty batches occupy the lost offsets, so the log keeps its start offset and
// its recorded end offset. The original of a rewritten file is kept with the suffix
// files.SuffixCorrupt. When the broker next opens the log, it scans all of it and rebuilds its
// indexes. If check is true, Repair only reports the corruption. The log must not be in use.
func Repair(fsys vfs.FS, dir string, check bool) ([]commitlog.CorruptRange, error) {
	root := filepath.Join(dir, "..")
	if !check { // a later journal replay would write to positions that the repair has shifted
		if err := CheckJournalReplayed(fsys, []string{root}); err != nil {
			return nil, err
		}
	}
	state, err := dirstate.Read(fsys, root)
	if err != nil {
		return nil, err
	}
	o, missing := state.LogOptions(fsys, dir)
	s, err := commitlog.NewCorruptionScan(o, missing)
	if err != nil {
		return nil, err
	}
	for i, base := range s.Bases {
		if err := s.ScanSegment(i); err != nil {
			return nil, fmt.Errorf("read %s: %w", files.SegmentName(base), err)
		}
	}
	s.CheckLogEnd()
	var out []commitlog.CorruptRange
	for _, f := range s.Found {
		out = append(out, f.CorruptRange)
	}
	if check || len(out) == 0 {
		return out, nil
	}
	r := repair{scan: s, state: state, o: o, bases: s.Bases, fs: fsys, dir: dir, root: root}
	for _, step := range []func() error{
		r.begin, r.mark, r.ensureSegment, r.rewriteAll, r.fillGaps, r.resetRecoveryPoint, r.removeRebuildableFiles, r.end,
	} {
		if err := step(); err != nil {
			return out, err
		}
	}
	return out, nil
}

// repair rewrites a log's files without the corrupt ranges that a commitlog.CorruptionScan has
// found. If it is interrupted, it can be run again.
type repair struct {
	scan      *commitlog.CorruptionScan
	state     *dirstate.State
	o         commitlog.Options
	bases     []int64 // base offsets of the segments
	fs        vfs.FS
	dir, root string // the partition's directory, and the log directory that contains it
}

func (r *repair) begin() error { return r.state.BeginRepair(r.fs, r.dir) }

// mark records what the log is about to lose.
func (r *repair) mark() error {
	m := incomplete.Mark{Causes: incomplete.CauseRepaired}
	for _, f := range r.scan.Found {
		m.Holes = m.Holes.Union(incomplete.Range{From: f.From, To: f.To})
		if f.To >= r.scan.ScannedEndOffset() && r.o.AtShutdown == nil {
			m.Causes |= incomplete.CauseEndUnknown
		}
	}
	if err := files.MakeDir(r.fs, r.dir); err != nil {
		return err
	}
	return commitlog.UpdateIncompleteMarkOffline(r.fs, r.dir, m.Merge)
}

// ensureSegment gives a log that lost all its segments an empty segment at the end offset that the
// checkpoints record.
func (r *repair) ensureSegment() error {
	if len(r.bases) > 0 {
		return nil
	}
	if !r.o.TopicID.IsZero() {
		if err := files.WritePartitionMetadata(r.fs, r.dir, files.PartitionMetadata{TopicID: r.o.TopicID}); err != nil {
			return err
		}
	}
	r.bases = []int64{r.scan.Found[0].To}
	return vfs.WriteAtomic(r.fs, files.SegmentPath(r.dir, r.bases[0], files.SuffixLog), nil)
}

func (r *repair) rewriteAll() error {
	for _, base := range r.bases {
		corruption := slices.DeleteFunc(slices.Clone(r.scan.Found), func(f commitlog.RepairTarget) bool { return f.Segment != base })
		if len(corruption) == 0 {
			continue
		}
		if err := r.rewrite(files.SegmentPath(r.dir, base, files.SuffixLog), corruption); err != nil {
			return fmt.Errorf("repair %s: %w", files.SegmentName(base), err)
		}
	}
	return nil
}

func (r *repair) fillGaps() error { return r.scan.FillOffsetGaps(r.bases[0]) }

// resetRecoveryPoint makes the next recovery scan the whole log. Transaction indexes are rebuilt
// only above the recovery point, and without them aborted records would count as committed.
func (r *repair) resetRecoveryPoint() error {
	if r.o.RecoveryPoint == 0 {
		return nil
	}
	path := filepath.Join(r.root, files.RecoveryPointFile)
	points, err := files.ReadCheckpoint(r.fs, path)
	if err != nil {
		return err
	}
	points[files.PartitionOfDir(r.dir)] = 0
	return files.WriteCheckpoint(r.fs, path, points)
}

func (r *repair) end() error { return r.state.EndRepair(r.fs, r.dir) }

// rewrite replaces a segment file with one without the corrupt ranges.
func (r *repair) rewrite(path string, corruption []commitlog.RepairTarget) error {
	f, err := r.fs.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	to, err := r.fs.OpenFile(path+files.SuffixTmp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	at, from := int64(0), int64(0)
	copyTo := func(end int64) error {
		err := files.CopyRange(f, to, from, end, at)
		at += end - from
		return err
	}
	for _, d := range corruption {
		if err = copyTo(d.At); err != nil {
			break
		}
		if d.To > d.From {
			empty := r.scan.PlaceholderBatches(d)
			if _, err = to.WriteAt(empty, at); err != nil {
				break
			}
			at += int64(len(empty))
		}
		from = d.At + d.Bytes
	}
	if err == nil {
		err = copyTo(size)
	}
	if err = errors.Join(err, to.Sync(), to.Close()); err != nil {
		return err
	}
	if err := saveOriginal(r.fs, f, path+files.SuffixCorrupt, size); err != nil {
		return err
	}
	if err := r.fs.Rename(path+files.SuffixTmp, path); err != nil {
		return err
	}
	return r.fs.SyncDir(r.dir)
}

// saveOriginal copies the file f to path. Renaming f instead would leave the log without that
// segment for a moment, and if the repair were interrupted then, the next one would discard the
// whole segment.
func saveOriginal(fsys vfs.FS, f vfs.File, path string, size int64) error {
	to, err := fsys.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(files.CopyRange(f, to, 0, size, 0), to.Sync(), to.Close())
}

// removeRebuildableFiles removes the files that recovery rebuilds. It keeps the snapshots up to
// the first segment, which describe deleted segments.
func (r *repair) removeRebuildableFiles() error {
	for _, e := range r.scan.Entries {
		base, suffix, ok := files.ParseSegmentName(e.Name())
		rebuildable := ok && (suffix == files.SuffixIndex || suffix == files.SuffixTimeIndex || suffix == files.SuffixTxnIndex ||
			suffix == files.SuffixSnapshot && base > r.bases[0])
		if !rebuildable && e.Name() != files.EpochFile {
			continue
		}
		if err := r.fs.Remove(filepath.Join(r.dir, e.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.fs.SyncDir(r.dir)
}
