package commitlog

import (
	"context"
	"errors"
	"io"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// compactionPass is the state of one call of Compactor.Run.
type compactionPass struct {
	cp          *Compactor
	ctx         context.Context // the context of that call
	o           CompactOptions
	c           cleanableRange
	keys        *keyMap
	upper       int64 // the key map holds all keys of the offsets [c.dirty, upper)
	aborted     []files.TxnIndexEntry
	txns        *txnTracker
	lastOf      map[int64]producer.LastBatch // each producer's last batch, by producer id
	markers     map[int64]int64              // by producer id: offset of the producer's last marker in [c.dirty, upper)
	horizon     int64                        // ms: delete horizon for tombstones that have none yet
	expiredUpTo int64                        // ms: delete horizons up to this time have expired
	epoch       int32                        // leader epoch of the previously read batch
	stats       CompactStats
	records     keyReader
	// noSpace is set once a group was skipped because the disk is too full. That group may hold
	// records that later tombstones delete, so for the rest of the pass no tombstone is removed or
	// gets a delete horizon.
	noSpace error

	// In the dirty range, a record is the last of its key exactly if its offset is in the key map.
	// So once the pass reaches that range, it can replace the field keys, which becomes nil, with
	// the sorted offsets in latest. No key is then hashed a second time, and a batch without
	// surviving records is not decompressed a second time.
	byOffset bool // the pass will use latest
	latest   lastOffsets

	// These two fields are reset for each group of segments.
	keepFrom     int64 // tombstones and markers from this offset on stay, even if they have expired
	removedBelow int64 // one past the offset of the last tombstone or marker that was dropped; 0 for none
}

// lastBatches returns the last batch of each known producer.
func (w *writer) lastBatches() map[int64]producer.LastBatch {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.producers.LastBatches()
}

// abortedAmong lists the segments' aborted transactions that began below offset end.
func (r *reader) abortedAmong(segs []*segment, end int64) ([]files.TxnIndexEntry, error) {
	var all []files.TxnIndexEntry
	for i, s := range segs {
		if !s.hasAborted.Load() {
			continue
		}
		entries, err := r.abortedIn(segs, i)
		if errors.Is(err, errRetired) {
			err = ErrSegmentReplaced
		}
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.First < end {
				all = append(all, e)
			}
		}
	}
	return all, nil
}

// collectKeys fills the key map from the dirty segments and sets upper to the offset that it reached.
func (p *compactionPass) collectKeys() error {
	first := segmentOf(p.c.segs, p.c.dirty)
	dirty := p.c.segs[first:p.c.n]
	records := int64(0)
	for i, s := range dirty {
		err := s.walkBatches(first+i, p.c.dirty, math.MaxInt64, func(w *visitedBatch) error {
			records += int64(w.header.RecordCount())
			return p.ctx.Err()
		})
		if err != nil {
			return asErrSegmentReplaced(err)
		}
	}
	p.keys = newKeyMap(records, p.o.MaxBytes, p.o.LoadFactor)
	txns := newTxnTracker(p.aborted)
	p.upper, p.markers = p.c.end, map[int64]int64{}
	p.byOffset = true
	for _, s := range dirty {
		err := p.visitBatches(s, p.c.dirty, func(b batch.Batch) error {
			if b.Control() {
				p.markers[b.ProducerID()] = b.BaseOffset()
			}
			if drop, _, _ := txns.read(b); drop || b.Control() {
				return nil
			}
			return p.addKeys(b)
		})
		if errors.Is(err, errMapFull) {
			p.stats.KeyMapFull, p.byOffset = true, false
			return nil
		}
		if err != nil {
			return err
		}
	}
	if int64(p.keys.n) > records/recordsPerSortedKey {
		p.byOffset = false
	}
	return nil
}

// recordsPerSortedKey is how many records the average key must have before sorting the key map is
// worthwhile.
const recordsPerSortedKey = 2

var errMapFull = errors.New("compaction's key map is full")

// addKeys puts the keys of a batch into the key map. If the map fills up, it sets p.upper to the
// first offset that did not fit.
func (p *compactionPass) addKeys(b batch.Batch) error {
	next, end := b.BaseOffset(), b.NextOffset()
	return p.records.read(b, p.keys, func(_ int, rec *recordKey) error {
		// If only the batch header was validated on append, record offsets may be wrong, and cannot
		// identify a record.
		if rec.offset < next || rec.offset >= end {
			p.byOffset = false
		}
		next = rec.offset + 1
		if rec.offset >= p.c.dirty && rec.hasKey && !p.keys.putHash(rec.hash, rec.offset) {
			p.upper = rec.offset
			return errMapFull
		}
		return nil
	})
}

// visitBatches verifies the checksums of a segment's batches and visits them, beginning with the
// batch that holds offset from. A batch that cannot be decompressed also counts as corruption.
func (p *compactionPass) visitBatches(s *segment, from int64, visit func(batch.Batch) error) error {
	f, err := s.file.acquire()
	if err != nil {
		return asErrSegmentReplaced(err)
	}
	defer s.file.release()
	sc := newScan(s.dir.queue.BackgroundFile(f), s.path, 0, s.size.Load(), s.base, recoverChunk)
	defer sc.close()
	for {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		h, err := sc.header()
		if err == io.EOF {
			return nil
		}
		if err == nil && h.LastOffset() < from {
			sc.skip(h)
			continue
		}
		if err == nil {
			if h, err = sc.wholeBatch(h); err == nil {
				err = sc.verifyChecksum(h)
			}
		}
		if err != nil {
			return err
		}
		err = visit(h)
		if bad, ok := errors.AsType[*batch.InvalidError](err); ok {
			return sc.errCorrupt(bad.Error(), 0, 0)
		}
		if err == nil {
			err = p.countBytes(int64(len(h)), &p.stats.Read)
		}
		if err != nil {
			return err
		}
		sc.skip(h)
	}
}

// countBytes adds n to counter and applies the throttle.
func (p *compactionPass) countBytes(n int64, counter *int64) error {
	*counter += n
	if p.o.Throttle == nil {
		return nil
	}
	return p.o.Throttle(p.ctx, n)
}

// asErrSegmentReplaced turns errRetired into ErrSegmentReplaced, the error that callers outside this package
// know. Other errors pass unchanged.
func asErrSegmentReplaced(err error) error {
	if errors.Is(err, errRetired) {
		return ErrSegmentReplaced
	}
	return err
}

// groups divides the segments into groups that each become one segment. A group fits into a segment
// even if no record is removed (Kafka: Cleaner.groupSegmentsBySize).
func (p *compactionPass) groups() [][]*segment {
	cfg := p.cp.config.Load()
	segs := p.c.segs
	n := p.c.n
	for n > 1 && segs[n-1].base >= p.upper { // leave out the segments whose keys did not fit into the key map
		n--
	}
	most := min(p.cp.segmentBytes(), p.cp.dir().compactionSpace())
	var out [][]*segment
	for i := 0; i < n; {
		size, index := int64(0), 0
		j := i
		for j < n {
			size += segs[j].size.Load()
			index += segs[j].indexSize()
			fits := size <= most && index <= int(cfg.SegmentIndexBytes) && segs[j+1].base-1-segs[i].base <= files.MaxRelOffset
			if j > i && (!fits || cfg.exceedsSegmentAge(segs[i], segs[j]) || cfg.awaitsDeletion(segs[i], p.o.Now)) {
				break
			}
			j++
		}
		out = append(out, slices.Clone(segs[i:j]))
		i = j
	}
	return out
}

// exceedsSegmentAge reports whether two segments span more than segment.ms in a log with retention
// by time. A merged segment is as young as its newest record, so repeated merging would keep old
// records forever.
func (c *Config) exceedsSegmentAge(first, last *segment) bool {
	if !c.Delete || c.RetentionAge < 0 || c.SegmentAge == math.MaxInt64 || first.size.Load() == 0 {
		return false
	}
	b, ok, err := first.batchAt(0, first.size.Load())
	newest, _, terr := last.maxTime()
	return err == nil && terr == nil && ok && newest-b.maxTime > c.SegmentAge.Milliseconds()
}

// awaitsDeletion reports whether a segment's records are older than retention.ms, so that only its
// grace period keeps it. Merging it with a later segment would start that period again.
func (c *Config) awaitsDeletion(s *segment, now time.Time) bool {
	if !c.Delete || c.RetentionAge < 0 || s.size.Load() == 0 {
		return false
	}
	old, err := s.olderThan(c.RetentionAge, now)
	return err == nil && old
}

// indexSize is the size of the larger of the two index files.
func (s *segment) indexSize() int {
	if x := s.mem.Load(); x != nil {
		return max(len(x.offsets.view())*files.OffsetIndexEntrySize, len(x.times.view())*files.TimeIndexEntrySize)
	}
	if d := s.disk.Load(); d != nil {
		return max(d.nOffsets*files.OffsetIndexEntrySize, d.nTimes*files.TimeIndexEntrySize)
	}
	size := 0
	for _, suffix := range []string{files.SuffixIndex, files.SuffixTimeIndex} {
		if info, err := s.dir.fs.Stat(s.stem + suffix); err == nil {
			size = max(size, int(info.Size()))
		}
	}
	return size
}

// compactGroup rewrites a group of segments, if that is worthwhile and the disk has enough space.
func (p *compactionPass) compactGroup(g []*segment) error {
	p.keepFrom, p.removedBelow = p.cp.removals.keptFrom(), 0
	if p.noSpace != nil {
		p.keepFrom = 0
	}
	rewrite, bytes, err := p.dryRunGroup(g)
	p.stats.Before += totalSize(g)
	p.stats.After += totalSize(g)
	if err != nil || !rewrite {
		return err
	}
	space := p.cp.dir().space
	space.compacting.Add(bytes)
	defer space.compacting.Add(-bytes)
	defer p.freeReplaced()
	return p.rewriteGroup(g)
}

// rewriteGroup writes the retained batches of g to new files and swaps them in.
func (p *compactionPass) rewriteGroup(g []*segment) error {
	w, err := newOutputWriter(p, g)
	if err != nil {
		return err
	}
	defer w.discardUnused()
	for _, s := range g {
		err := p.visitBatches(s, s.base, func(b batch.Batch) error { return w.add(s.base, b) })
		if err != nil {
			return err
		}
	}
	if err := w.finish(); err != nil {
		return err
	}
	freed := totalSize(g) - w.size()
	if err := p.cp.swapIn(w, p.o.Now); err != nil {
		return err
	}
	p.stats.After -= freed
	return nil
}

// filterBatch decides what is left of a batch: nothing, the batch itself, or a new batch with fewer
// records. For an abort marker that stays, it also returns the entry for the transaction index
// (Kafka: Cleaner.cleanInto).
func (p *compactionPass) filterBatch(b batch.Batch) (batch.Batch, *files.TxnIndexEntry, error) {
	drop, txnEmpty, entry := p.txns.read(b)
	needed := p.needsHeader(b)
	p.epoch = b.LeaderEpoch()
	if b.Control() {
		h, ok := b.DeleteHorizon()
		drop = txnEmpty && ok && h <= p.expiredUpTo && b.BaseOffset() < p.keepFrom && !p.isProducersLastMarker(b)
	}
	if drop && b.Control() {
		entry, p.removedBelow = nil, b.NextOffset()
	}
	if drop {
		return headerOnlyIf(needed, b), entry, nil
	}
	keep, tombstones, err := p.filterRecords(b)
	if err != nil {
		return nil, nil, err
	}
	kept := keep.count()
	if kept == 0 {
		return headerOnlyIf(needed, b), entry, nil
	}
	_, marked := b.DeleteHorizon()
	mark := !marked && (tombstones || txnEmpty) && p.noSpace == nil
	if kept == int(b.RecordCount()) && !mark {
		return b, entry, nil
	}
	k := batch.FilterOptions{Keep: keep.has, Horizon: -1}
	if mark {
		k.Horizon = p.horizon
	}
	out, err := batch.FilterRecords(b, k)
	return out, entry, err
}

// isProducersLastMarker reports whether a marker may be the last one of a known producer and
// carries the id of the coordinator's decision. Such a marker is kept: when the producer state is
// rebuilt from the log, it identifies the transaction that is open after it
// (producer.TxnGuard.LastDecision).
func (p *compactionPass) isProducersLastMarker(b batch.Batch) bool {
	_, known := p.lastOf[b.ProducerID()]
	return known && b.BaseOffset() >= p.markers[b.ProducerID()] && batch.MarkerDecision(b) != 0
}

// headerOnlyIf returns b without its records if its header is needed, and otherwise nil.
func headerOnlyIf(needed bool, b batch.Batch) batch.Batch {
	switch {
	case !needed:
		return nil
	case len(b) == batch.HeaderSize:
		return b
	}
	return batch.WithoutRecords(b)
}

// needsHeader reports whether a batch's header must be kept even if all its records are removed.
// That applies to:
//
//   - the last batch of a producer, which holds its sequence and epoch;
//   - the last batch of the pass, whose offset would otherwise be lost;
//   - a filler, by which a mirror distinguishes a hole from a gap that compaction has left;
//   - the first batch of a leader epoch. A replica that fetches this log learns from it where the
//     previous epoch ended, and would otherwise accept a follower's uncommitted records of that
//     epoch.
func (p *compactionPass) needsHeader(b batch.Batch) bool {
	if b.NextOffset() == p.upper || b.LeaderEpoch() > p.epoch {
		return true
	}
	last, ok := p.lastOf[b.ProducerID()]
	if !ok || b.ProducerID() < 0 {
		return b.IsGapFiller() && b.ProducerID() < 0
	}
	if last.Offset >= 0 {
		return !b.Control() && b.LastOffset() == last.Offset
	}
	return b.Control() && b.ProducerEpoch() == last.Epoch
}

// filterRecords returns the records of a batch to keep, and whether they include tombstones.
func (p *compactionPass) filterRecords(b batch.Batch) (keep recordSet, tombstones bool, err error) {
	if p.byOffset && b.BaseOffset() >= p.c.dirty && !b.Control() {
		if p.keys != nil {
			p.latest, p.keys = p.keys.intoOffsets(), nil
		}
		if !p.latest.anyIn(b.BaseOffset(), b.NextOffset()) {
			return nil, false, nil
		}
	}
	h, marked := b.DeleteHorizon()
	expired := marked && h <= p.expiredUpTo
	keep = make(recordSet, (max(0, b.RecordCount())+63)/64)
	err = p.records.read(b, p.keys, func(i int, rec *recordKey) error {
		if b.Control() {
			keep.set(i)
		} else if rec.offset >= p.upper || p.keeps(rec, expired) {
			keep.set(i)
			tombstones = tombstones || rec.tombstone
		}
		return nil
	})
	return keep, tombstones, err
}

// keeps reports whether a record below p.upper stays. The last record of each key stays, but a
// tombstone only until it expires. Records without a key predate the compact policy and are
// removed.
func (p *compactionPass) keeps(rec *recordKey, expired bool) bool {
	if !rec.hasKey || p.isReplaced(rec) {
		return false
	}
	if rec.tombstone && expired && rec.offset < p.keepFrom {
		p.removedBelow = rec.offset + 1
		return false
	}
	return true
}

// isReplaced reports whether a later record has the same key.
func (p *compactionPass) isReplaced(rec *recordKey) bool {
	if p.keys == nil {
		return !p.latest.anyIn(rec.offset, rec.offset+1)
	}
	return rec.offset < p.keys.last(rec.hash)
}

// recordSet is a set of record indexes.
type recordSet []uint64

func (r recordSet) set(i int)      { r[i/64] |= 1 << (i % 64) }
func (r recordSet) has(i int) bool { return i/64 < len(r) && r[i/64]&(1<<(i%64)) != 0 }

func (r recordSet) count() (n int) {
	for _, w := range r {
		n += bits.OnesCount64(w)
	}
	return n
}
