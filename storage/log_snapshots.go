package storage

import (
	"errors"
	"io/fs"
	"math"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/mutant"
)

// writeSnapshotLocked writes the producer state as of offset, which is the log's end. It is not synced here.
func (l *Log) writeSnapshotLocked(offset int64) error {
	err := writePlain(l.fs(), l.snapshotPath(offset), encodeSnapshot(l.mu.producers))
	if err == nil {
		l.mu.snapshotAt, l.mu.snapshotSize = offset, 0
	}
	return err
}

// snapshotBytes is how much of an active segment is replayed at most, or about, to rebuild the producers after a crash.
const snapshotBytes = 64 << 20

// dueSnapshotLocked returns the producer state when the last snapshot lies far behind, else nil.
func (l *Log) dueSnapshotLocked() []byte {
	if s := l.active(); s.size.Load()-max(0, l.mu.snapshotSize) < snapshotBytes {
		return nil
	}
	return encodeSnapshot(l.mu.producers)
}

// keepSnapshot writes a snapshot between those of the rolls, in place of the one before. It helps only: it is not synced,
// and that it cannot be written is no failure.
func (l *Log) keepSnapshot(end int64, p []byte) {
	if p == nil {
		return
	}
	if err := writePlain(l.fs(), l.snapshotPath(end), p); err != nil {
		l.o.Logger.Warn("producer snapshot not written", "offset", end, "err", err)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.active(); s.base < end {
		old := l.mu.snapshotAt
		l.mu.snapshotAt, l.mu.snapshotSize = end, s.size.Load()
		if old > s.base {
			_ = l.fs().Remove(l.snapshotPath(old))
		}
	}
}

func (l *Log) snapshotPath(offset int64) string {
	return filepath.Join(l.dir(), segmentName(offset)+suffixSnapshot)
}

// snapshotFiles lists the names of the snapshots that belong to offsets in [from, to).
func (l *Log) snapshotFiles(from, to int64) ([]string, error) {
	names, err := l.names()
	var files []string
	for _, at := range snapshotsIn(names) {
		if at >= from && at < to {
			files = append(files, filepath.Base(l.snapshotPath(at)))
		}
	}
	return files, err
}

// dropSnapshots removes those above the end. They are of a log that was cut: once this one has grown beyond them, they
// could not be told from its own.
func (l *Log) dropSnapshots(at []int64, end int64) ([]int64, error) {
	n := len(at)
	for n > 0 && at[n-1] > end {
		n--
		if err := l.fs().Remove(l.snapshotPath(at[n])); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return at[:n], nil
}

// replay makes the producer state as of offset to, from the newest sound snapshot at or below atMost and the batches
// behind it. each is called with every transaction that is found aborted on the way, and the index of the segment with
// its marker.
func (l *Log) replay(segs []*segment, snapshots []int64, atMost, to int64, each func(segment int, e abortedEntry)) (ps *producers, from int64, err error) {
	if ps, from, err = l.newestSnapshot(segs, snapshots, atMost); err != nil {
		return nil, 0, err
	}
	now := l.o.Wall().UnixMilli()
	for _, p := range ps.byID {
		p.touched = now // when it wrote last is not known; it lives a full term from here on
	}
	if from >= to || mutant.On(8) {
		return ps, from, nil
	}
	err = walk(segs, from, to, func(w *walked) error {
		if !w.header.Control() {
			ps.apply(w.header, now)
			return nil
		}
		b, err := w.whole()
		if err != nil {
			return err
		}
		m, ok := parseMarker(b)
		if !ok {
			return nil
		}
		if p := ps.byID[m.producerID]; p != nil && p.txnFirst >= 0 && !m.commit && each != nil {
			each(w.index, abortedEntry{m.producerID, p.txnFirst, m.offset, ps.txns.stableAfter(m.producerID, m.offset)})
		}
		ps.applyMarker(m, now)
		return nil
	})
	return ps, from, err
}

// newestSnapshot reads the newest snapshot at or below atMost that is not damaged; without one the state is empty, as of
// the start of the first segment.
func (l *Log) newestSnapshot(segs []*segment, snapshots []int64, atMost int64) (*producers, int64, error) {
	for _, at := range slices.Backward(snapshots) {
		if at > atMost {
			continue
		}
		p, err := readWhole(l.fs(), l.snapshotPath(at))
		if err != nil {
			return nil, 0, err
		}
		ps, earlier, ok := decodeSnapshot(p, l.config.Load().MaxProducers)
		if !ok {
			l.o.Logger.Warn("damaged producer snapshot: using an older one", "file", l.snapshotPath(at))
			continue
		}
		if !earlier && len(ps.byID) > 0 {
			l.recallEarlier(ps, segs, at)
		}
		return ps, at, nil
	}
	return newProducers(l.config.Load().MaxProducers), segs[0].base, nil
}

// recallEarlier completes a snapshot of Apache Kafka, which has one batch per producer, with the batches before it, as far
// as the segment in front of it has them.
func (l *Log) recallEarlier(ps *producers, segs []*segment, at int64) {
	i := segmentOf(segs, max(0, at-1))
	seen := newProducers(math.MaxInt)
	err := walkSegment(segs[i], i, segs[i].base, at, func(w *walked) error {
		if p := ps.byID[w.header.ProducerID()]; p != nil && !w.header.Control() {
			seen.apply(w.header, 0)
		}
		return nil
	})
	if err != nil { // what cannot be read is not remembered
		return
	}
	for id, p := range seen.byID {
		known := ps.byID[id]
		last, ok := known.last()
		mine, _ := p.last()
		if ok && p.epoch == known.epoch && mine.lastOffset == last.lastOffset {
			known.window, known.n = p.window, p.n
		}
	}
}

// snapshotsIn lists the offsets of the snapshots in a directory listing, ascending.
func snapshotsIn(names []string) []int64 {
	var at []int64
	for _, n := range names {
		if base, suffix, ok := parseSegmentName(filepath.Base(n)); ok && suffix == suffixSnapshot {
			at = append(at, base)
		}
	}
	slices.Sort(at)
	return at
}
