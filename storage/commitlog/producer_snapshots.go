package commitlog

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// The producer state (sequences, epochs and open transactions) is derived from the log's batches,
// but reading the whole log at every startup would take too long. A producer snapshot stores the
// state as of one offset. One is written at each roll, at Close, by a sync once the active segment
// has grown by snapshotBytes, and when producers have become idle (idle_producers.go). Recovery and
// truncation load the newest usable snapshot and apply the batches after it.
//
// A snapshot is a cache, so it is not synced, and if one is corrupt an older one is used. The
// exception is the snapshot at the first segment, because the batches that it covers are gone:
// retention syncs it before it deletes them.

// writeSnapshotLocked writes the producer state as of offset, which is the log's end. It is not synced here.
func (w *writer) writeSnapshotLocked(offset int64) error {
	err := files.WriteUnsynced(w.fs(), w.dir().snapshotPath(offset), producer.EncodeSnapshotWithTimes(w.mu.producers))
	if err == nil {
		w.mu.snapshotAt, w.mu.snapshotSize = offset, 0
	}
	return err
}

// snapshotBytes roughly bounds the bytes that are replayed to rebuild the producer state after a crash.
const snapshotBytes = 64 << 20

// dueSnapshotLocked encodes the producer state if snapshotBytes were appended since the last snapshot. Otherwise it
// returns nil.
func (w *writer) dueSnapshotLocked() []byte {
	if s := w.segments.active(); s.size.Load()-max(0, w.mu.snapshotSize) < snapshotBytes {
		return nil
	}
	return producer.EncodeSnapshotWithTimes(w.mu.producers)
}

// writeInterimSnapshot writes a snapshot between two rolls and removes the previous such snapshot. It only speeds up
// recovery, so it is not synced and errors are only logged.
func (w *writer) writeInterimSnapshot(end int64, p []byte) {
	if p == nil {
		return
	}
	if err := files.WriteUnsynced(w.fs(), w.dir().snapshotPath(end), p); err != nil {
		w.o.Logger.Warn("failed to write a producer state snapshot", "offset", end, "err", err)
		return
	}
	w.mu.Lock()
	s, old := w.segments.active(), w.mu.snapshotAt
	if s.base < end {
		w.mu.snapshotAt, w.mu.snapshotSize = end, s.size.Load()
	}
	w.mu.Unlock()
	if s.base < old && old < end {
		_ = w.fs().Remove(w.dir().snapshotPath(old))
	}
}

func (d *partitionDir) snapshotPath(offset int64) string {
	return files.SegmentPath(d.path, offset, files.SuffixSnapshot)
}

func snapshotIntact(fsys vfs.FS, path string) (bool, error) {
	p, err := files.ReadIfExists(fsys, path)
	_, _, intact := producer.DecodeSnapshot(p, DefaultMaxProducers)
	return intact, err
}

// snapshotFiles lists the names of the snapshots that belong to offsets in [from, to).
func (d *partitionDir) snapshotFiles(from, to int64) ([]string, error) {
	names, err := d.names()
	var found []string
	for _, at := range snapshotsIn(names) {
		if at >= from && at < to {
			found = append(found, filepath.Base(d.snapshotPath(at)))
		}
	}
	return found, err
}

// dropSnapshots removes the snapshots above offset end, and returns the offsets of the others. at
// lists the offsets of all snapshots, ascending. A snapshot above the end predates a truncation,
// and would look valid once the log has grown past it.
func (d *partitionDir) dropSnapshots(at []int64, end int64) ([]int64, error) {
	n := len(at)
	for n > 0 && at[n-1] > end {
		n--
		if err := d.fs.Remove(d.snapshotPath(at[n])); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return at[:n], nil
}

func (d *partitionDir) dropAllSnapshots() error {
	names, err := d.names()
	if err == nil {
		_, err = d.dropSnapshots(snapshotsIn(names), -1)
	}
	return err
}

// replayProducers rebuilds the producer state as of offset to. It begins with the newest valid
// snapshot at or below atMost, whose offset it returns as from, and applies the batches after it.
// Unless the callback each is nil, it gets every aborted transaction and the index of the segment
// that holds its marker.
func (d *partitionDir) replayProducers(
	segs []*segment, snapshots []int64, atMost, to int64, later laterState, each func(segment int, e files.TxnIndexEntry),
) (ps *producer.State, from int64, err error) {
	if ps, from, err = d.newestSnapshot(segs, snapshots, atMost, to); err != nil {
		return nil, 0, err
	}
	now := d.log.o.Wall().UnixMilli()
	if ps.Len() > 0 {
		ps.FillWriteTimes(d.modifiedMillis(d.snapshotPath(from)), now)
	}
	if from < later.at {
		ps.CopyWriteTimes(later.State, to)
	}
	if from >= to {
		return ps, from, nil
	}
	index, modified := -1, int64(0)
	err = walk(segs, from, to, func(w *visitedBatch) error {
		id := w.header.ProducerID()
		if id >= 0 && w.index != index {
			index, modified = w.index, d.modifiedMillis(segs[w.index].path)
		}
		if w.header.BaseOffset() < later.at {
			defer ps.CopyWriteTime(later.State, id)
		}
		wrote := producer.EstimateWriteTime(w.header.MaxTimestamp(), modified, now)
		if !w.header.Control() {
			ps.ApplyBatch(w.header, wrote)
			return nil
		}
		b, err := w.whole()
		if err != nil {
			return err
		}
		m, ok := producer.ParseMarker(b)
		if !ok {
			return nil
		}
		if e, ok := ps.AbortedTxnEntry(m); ok && each != nil {
			each(w.index, e)
		}
		ps.ApplyMarker(m, wrote)
		return nil
	})
	return ps, from, err
}

// newestSnapshot returns the state and the offset of the newest snapshot at or below atMost from
// which the producer state can be rebuilt up to offset to. Without such a snapshot it returns an
// empty state and the base offset of the first segment.
func (d *partitionDir) newestSnapshot(segs []*segment, snapshots []int64, atMost, to int64,
) (*producer.State, int64, error) {
	for _, at := range slices.Backward(snapshots) {
		if at > atMost {
			continue
		}
		p, err := files.ReadIfExists(d.fs, d.snapshotPath(at))
		if err != nil {
			return nil, 0, err
		}
		ps, earlier, ok := producer.DecodeSnapshot(p, d.log.config.Load().MaxProducers)
		if !ok {
			d.log.o.Logger.Info("cannot decode a producer state snapshot, which is normal after a power loss; "+
				"using an older snapshot", "file", d.snapshotPath(at))
			continue
		}
		// Compaction may have removed the marker of a transaction that is open in the snapshot.
		if at < to && ps.Txns.FirstUnstableOffset() >= 0 {
			compacted, err := d.compactedBelow()
			if err != nil {
				return nil, 0, err
			}
			if at < compacted {
				continue
			}
		}
		if !earlier {
			i := segmentOf(segs, max(0, at-1))
			ps.BackfillRecentBatches(func(visit func(batch.Batch)) error {
				return segs[i].walkBatches(i, segs[i].base, at, func(w *visitedBatch) error { visit(w.header); return nil })
			})
		}
		ps.BackfillLeaderEpoch(func() int32 { return epochBefore(segs, at) })
		return ps, at, nil
	}
	return producer.NewState(d.log.config.Load().MaxProducers), segs[0].base, nil
}

// epochBefore returns the leader epoch of the batch that ends before the given offset, or -1 if
// that batch is gone or cannot be read.
func epochBefore(segs []*segment, offset int64) int32 {
	if offset <= segs[0].base {
		return -1
	}
	if b, ok, err := findAt(segs, offset-1); err == nil && ok && b.base < offset {
		return b.epoch
	}
	return -1
}

// compactedBelow returns the offset up to which compaction has replaced segments.
func (d *partitionDir) compactedBelow() (int64, error) {
	entries, err := d.fs.ReadDir(d.path)
	marks := newGapMarks()
	marks.read(entries)
	return marks.compacted.get(), err
}

// snapshotsIn lists the offsets of the snapshots in a directory listing, ascending.
func snapshotsIn(names []string) []int64 {
	var at []int64
	for _, n := range names {
		if base, suffix, ok := files.ParseSegmentName(filepath.Base(n)); ok && suffix == files.SuffixSnapshot {
			at = append(at, base)
		}
	}
	slices.Sort(at)
	return at
}
