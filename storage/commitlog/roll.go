package commitlog

import (
	"errors"
	"hash/fnv"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// A roll closes the active segment and starts a new one, when the active segment is too large or
// too old or its index is full. It has two phases, so that an append need not wait for a sync.
// rollLocked runs under the append lock: it writes the producer snapshot and creates the new file.
// finishRolls does the slow work later, at the next sync or from FinishSegmentRolls: it syncs the
// directory, and then writes the old segment's index files.
//
// Between the two phases, the old segment's index stays in memory, and the recovery point does not
// advance into the new segment. A power loss may remove that whole segment. If the journal has some
// of its records, the replay of the journal recreates it.

// rollLocked starts a new segment at base. It leaves syncs and index files to finishRolls. Failure to write the
// snapshot is only logged, because it can be rebuilt.
func (w *writer) rollLocked(base int64, now time.Time) error {
	old := w.segments.active()
	if base == old.base { // the active segment is empty and has this base offset already
		return nil
	}
	w.saveWriteTimeLocked()
	if err := w.writeSnapshotLocked(base); err != nil {
		w.o.Logger.Warn("failed to write a producer state snapshot", "offset", base, "err", err)
	}
	// Remove the padding now: after a kill, Kafka would drop all segments that follow the zeros.
	if old.prealloc.padded.Load() > old.size.Load() {
		if err := old.trim(); err != nil {
			return w.health.writeFailed(err)
		}
	}
	if base > w.end.Load() {
		if err := w.recordOffsetGap(old, base); err != nil {
			return err
		}
	}
	// A replay of the journal recreates only a log's last segment, because retention may have
	// deleted any other. So the old segment's name must be durable before a new segment follows it.
	if old.journaledSize.Load() > 0 && len(unfinishedRolls(w.segments.all())) > 0 {
		if err := w.dir().sync(); err != nil {
			return w.health.syncDirFailed(err)
		}
	}
	s, err := w.dir().createSegment(base)
	if err != nil {
		return w.health.writeFailed(err)
	}
	s.created = now.UnixMilli()
	s.prealloc.block.Store(old.prealloc.block.Load())
	old.rolled.Store(true)
	w.segments.replace(append(slices.Clip(w.segments.all()), s))
	return nil
}

// recordOffsetGap records a gap between the old segment and a new one at base. A follower needs
// that when its leader's log skips more offsets than one segment can span. It syncs the old segment
// first: recovery accepts no zeros before a gap, and would not notice a lost file below the
// recorded gap.
func (w *writer) recordOffsetGap(old *segment, base int64) error {
	if err := errors.Join(files.Sync(w.fs(), old.path), w.dir().sync()); err != nil {
		return w.health.syncDirFailed(err)
	}
	return w.health.writeFailed(w.gaps.compacted.raise(w.fs(), w.path(), base))
}

// FinishSegmentRolls writes the index files of newly closed segments, which a sync would otherwise
// do. It is for logs that may not be synced for a long time, and does nothing during a sync.
func (l *Log) FinishSegmentRolls() error {
	if !l.segments.loaded() || len(unfinishedRolls(l.segments.all())) == 0 || !l.syncing.TryLock() {
		return nil
	}
	defer l.health.reportOffline()
	defer l.syncing.Unlock()
	if err := l.health.check(); err != nil {
		return err
	}
	return l.finishRolls(l.segments.all())
}

// unfinishedRolls returns the closed segments among segs whose index files finishRolls has yet to
// write.
func unfinishedRolls(segs []*segment) []*segment {
	last := len(segs) - 1
	first := last
	for first > 0 && segs[first-1].rolled.Load() {
		first--
	}
	return segs[first:last]
}

// finishRolls makes the names of new segments durable, and then writes the index files of the
// segments before them. The order matters, because recovery treats an index without its segment as
// corruption. The caller holds state.syncing, and calls finishRolls before it syncs or removes any
// of segs.
func (s *state) finishRolls(segs []*segment) error {
	rolled := unfinishedRolls(segs)
	if len(rolled) == 0 {
		return nil
	}
	if err := s.dir().sync(); err != nil {
		return s.health.syncDirFailed(err)
	}
	for _, old := range rolled {
		// Frees reserved blocks; rollLocked has removed the padding.
		_ = old.trim()
		// Sync the truncation of the padding too. Otherwise a power loss could restore the zeros
		// below the recovery point, where recovery does not check.
		old.unsynced.Store(true)
		if old.base < segs[segmentOf(segs, s.synced.Load())].base { // later syncs begin after this segment
			if err := old.sync(); err != nil {
				return s.health.syncDirFailed(err)
			}
		}
		if err := old.close(); err != nil {
			s.o.Logger.Warn("failed to write the index of a closed segment", "segment", old.stem, "err", err)
		}
		old.rolled.Store(false)
	}
	return nil
}

// close moves the segment's index from memory to its files. If they cannot be written, it stays in memory.
func (s *segment) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.mem.Load()
	if x == nil {
		return nil
	}
	x.addTime()
	s.indexDirty.Store(true)
	if err := s.flushIndexLocked(x); err != nil {
		return err
	}
	s.useDiskIndexLocked(x)
	return nil
}

// fits reports whether batch b, whose last offset will be last, can go into the active segment s.
// pending is the number of bytes that will be written before it. Kafka: LogSegment.shouldRoll.
func (w *writer) fits(s *segment, pending int, b batch.Batch, last int64, now time.Time) bool {
	c, have := w.config.Load(), s.size.Load()+int64(pending)
	if last-s.base > files.MaxRelOffset {
		return false
	}
	if have == 0 {
		return true
	}
	return have+int64(len(b)) <= w.segmentBytes() && !w.exceedsSegmentAge(s, b.MaxTimestamp(), now) &&
		!s.mem.Load().full(c.SegmentIndexBytes)
}

// exceedsSegmentAge reports whether the active segment is older than segment.ms. It compares the
// timestamp of the segment's first batch with maxTime, that of the next batch. If either is
// missing, it uses the wall clock.
func (w *writer) exceedsSegmentAge(s *segment, maxTime int64, now time.Time) bool {
	c := w.config.Load()
	limit := c.segmentAge(s).Milliseconds()
	if s.firstTime >= 0 && maxTime >= 0 {
		return maxTime-s.firstTime > limit
	}
	return now.UnixMilli()-s.created > limit
}

// segmentAge is the age at which the active segment is rolled. max.compaction.lag.ms limits it, because only closed
// segments are compacted (KIP-354).
func (c *Config) segmentAge(s *segment) time.Duration {
	age := c.SegmentAge - s.jitter(c.SegmentJitter)
	if c.Compact {
		return min(age, c.MaxCompactionLag)
	}
	return age
}

// jitter returns how much earlier than segment.ms this segment is rolled, which spreads the rolls
// of segments that began at the same time. It depends on the file's path alone, so it is the same
// in every run.
func (s *segment) jitter(maximum time.Duration) time.Duration {
	if maximum <= 0 {
		return 0
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(s.stem))
	return time.Duration(h.Sum64() % uint64(maximum))
}

// rollIfTooOld takes the append lock, and rolls the active segment if it is older than segment.ms.
func (w *writer) rollIfTooOld(now time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.health.check(); err != nil {
		return err
	}
	return w.rollIfTooOldLocked(now)
}

// rollIfTooOldLocked rolls the active segment when it is older than segment.ms by the clock. Old record
// timestamps do not make it older: a producer that writes historical records would otherwise get a
// new segment at every check.
func (w *writer) rollIfTooOldLocked(now time.Time) error {
	s := w.segments.active()
	if s.size.Load() == 0 {
		return nil
	}
	first := s.created
	if s.firstTime > first && s.firstTime < now.UnixMilli() {
		first = s.firstTime
	}
	c := w.config.Load()
	if now.UnixMilli()-first <= c.segmentAge(s).Milliseconds() {
		return nil
	}
	return w.rollLocked(w.end.Load(), now)
}
