package storage

import (
	"cmp"
	"errors"
	"io"
	"os"
	"slices"

	"github.com/karstlog/karst/internal/mutant"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

// recover reads the log from the recovery point on, after a stop that was not clean. What lies below was on disk, so it
// is not read, and nothing there is ever cut. Behind it, bytes that never reached the disk are cut off; bytes that did
// and changed since are damage: see badTail.
func (l *Log) recover(o *opened) error {
	point := max(l.o.RecoveryPoint, o.segs[0].base)
	o.fromPoint = point
	if err := o.checkClosed(segmentOf(o.segs, point)); err != nil {
		return err
	}
	for i := segmentOf(o.segs, point); i < len(o.segs); i++ {
		t, err := l.recoverSegment(o, i, point)
		if err != nil {
			return err
		}
		o.tail = t
		if i+1 == len(o.segs) {
			break
		}
		if err := l.recoverSeam(o, i); err != nil {
			return err
		}
		if i+1 < len(o.segs) {
			if err := o.segs[i].close(); err != nil { // it stays in memory
				l.o.Logger.Warn("index of a closed segment not written", "segment", o.segs[i].stem, "err", err)
			}
		}
	}
	o.fromPoint = min(point, o.tail.next)
	return o.checkRecovered()
}

// recoverSegment checks the batches of segment i from point on, cuts what may be cut, and loads its index.
func (l *Log) recoverSegment(o *opened, i int, point int64) (tail, error) {
	s := o.segs[i]
	f, err := s.file.acquire()
	if err != nil {
		return tail{}, err
	}
	defer s.file.release()
	size := s.size.Load()
	x, pos, err := s.readIndex(f, size, point)
	if err != nil {
		return tail{}, err
	}
	if err := bypassCache(s, f, pos, point, l.o.Durable); err != nil {
		return tail{}, l.syncDirFailed(err)
	}
	t, err := l.checkBatches(o, s, x, f, pos, point)
	if isCorrupt(err) {
		err = l.cutTorn(o, i, f, t, err)
	}
	if err != nil {
		return tail{}, err
	}
	s.mem.Store(x)
	return t, nil
}

// bypassCache makes the next reads of a segment come from the disk, if it has anything from offset point on. After a
// failed sync the page cache shows bytes that the disk never got. Only clean pages can be dropped, so a sync comes first.
func bypassCache(s *segment, f vfs.File, pos, point int64, synced bool) error {
	sc := newScan(f, s.path, pos, s.size.Load(), s.base, lookupChunk)
	defer sc.close()
	h, err := sc.header()
	for ; err == nil && h.NextOffset() <= point; h, err = sc.header() {
		sc.skip(h)
	}
	if err == io.EOF {
		return nil
	}
	drop := func(f vfs.File, from int64) (err error) {
		if !synced {
			err = f.Sync()
		}
		if !mutant.On(35) {
			f.DropCache(from)
		}
		return err
	}
	if err := drop(f, sc.pos); err != nil || !s.hasAborted.Load() {
		return err
	}
	txns, err := s.env.fs.OpenFile(s.stem+suffixTxn, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(drop(txns, 0), txns.Close())
}

// checkBatches walks a segment from pos on, with checksums from offset point on, and notes what it finds.
func (l *Log) checkBatches(o *opened, s *segment, x *memIndex, f vfs.File, pos, point int64) (tail, error) {
	sc := newScan(f, s.path, pos, s.size.Load(), s.base, recoverChunk)
	defer sc.close()
	sc.sparse = true
	interval := int(l.config.Load().IndexIntervalBytes)
	t := tail{pos: pos, next: s.base, epoch: -1}
	for {
		h, err := sc.header()
		if err == io.EOF {
			return t, nil
		}
		if err == nil && h.NextOffset() > point {
			sc.sparse = false
			h, err = o.checkBatch(sc, h, t)
		}
		if err != nil {
			return t, err
		}
		if h.LastOffset()-s.base > maxRel {
			return t, sc.bad("offset is too far from the segment's base", s.base, h.LastOffset())
		}
		x.note(int32(h.LastOffset()-s.base), sc.pos, h.Size(), h.MaxTimestamp(), interval)
		sc.skip(h)
		t.pos, t.next = sc.pos, sc.next
	}
}

// checkBatch checks the batch at hand: its checksum, and what that does not cover.
func (o *opened) checkBatch(sc *scan, h batch.Batch, t tail) (batch.Batch, error) {
	b, err := sc.whole(h)
	if err == nil {
		err = sc.checksum(b)
	}
	if err != nil {
		return nil, err
	}
	o.thinned = o.thinned || thinned(b)
	if base := b.BaseOffset(); base > t.next && !o.gaps.allowsJump(base) && !o.excused() {
		// Compaction shifts all batches that follow a gap. Damage to a base offset shifts one.
		b = slices.Clone(b[:batch.HeaderSize]) // peek moves the buffer
		next, ok, err := sc.peek(b)
		if i := segmentOf(o.segs, t.next) + 1; !ok && i < len(o.segs) {
			next.base, ok = o.segs[i].base, true
		}
		if err != nil {
			return nil, err
		}
		if !ok || next.base < b.NextOffset() {
			return nil, sc.bad("offset jumps", t.next, base)
		}
		o.thinned = true
	}
	if n := len(o.epochs); n > 0 && b.LeaderEpoch() >= 0 && b.LeaderEpoch() < o.epochs[n-1].Epoch {
		return nil, &CorruptError{
			Path: sc.path, Pos: sc.pos, Reason: "leader epoch goes back",
			Want: int64(o.epochs[n-1].Epoch), Got: int64(b.LeaderEpoch()), sound: true,
		}
	}
	if n := len(o.epochs); b.LeaderEpoch() >= 0 && (n == 0 || b.LeaderEpoch() > o.epochs[n-1].Epoch) {
		o.epochs = append(o.epochs, EpochStart{b.LeaderEpoch(), b.BaseOffset()})
	}
	return b, nil
}

// thinned reports whether compaction has removed records from b.
func thinned(b batch.Batch) bool { return b.RecordCount() <= b.LastOffsetDelta() }

// recoverSeam handles a gap behind segment i. After a power cut, and above the recovery point, it is the tail of a file
// that did not reach the disk although the next file did.
func (l *Log) recoverSeam(o *opened, i int) error {
	next, end := o.segs[i+1].base, o.tail.next
	bad := o.checkSeam(o.segs[i].base, o.tail, next, o.excused() || next-end > maxRel)
	if bad == nil {
		if end < next {
			o.lastSeamGap = next
		}
		return nil
	}
	if _, orphan := o.orphanIn(end, next); orphan || l.o.SameBoot || end > next || end < o.fromPoint {
		return bad
	}
	return l.dropOpened(o, i+1)
}

// cutTorn truncates segment i behind its last sound batch and drops all later segments, if the rest was never written
// completely. Otherwise it returns bad, the error of the batch at t.
func (l *Log) cutTorn(o *opened, i int, f vfs.File, t tail, bad error) error {
	s, later := o.segs[i], o.segs[i+1:]
	rest, err := readBadTail(s, f, t)
	if err != nil {
		return err
	}
	if complete := rest.unused() && len(later) > 0 && later[0].base == t.next; !complete {
		if err := o.mayCut(rest, later, bad); err != nil && !mutant.On(7) {
			return err
		}
		if err := l.dropOpened(o, i+1); err != nil {
			return err
		}
	}
	if !rest.unused() {
		l.o.Logger.Warn("torn tail is cut off", "file", s.path, "pos", t.pos, "bytes", s.size.Load()-t.pos)
	}
	if err := f.Truncate(t.pos); err != nil {
		return err
	}
	s.size.Store(t.pos)
	o.unsynced = true
	return nil
}

// mayCut returns nil if rest and the later segments may be removed.
func (o *opened) mayCut(rest *badTail, later []*segment, bad error) error {
	var c *CorruptError
	if rest.next < o.fromPoint || errors.As(bad, &c) && c.sound {
		return bad
	}
	if !o.o.SameBoot || mutant.On(30) {
		if lost, err := rest.lostInPowerCut(later); err != nil || !lost {
			return cmp.Or(err, bad)
		}
		return nil
	}
	if len(later) > 0 || !rest.interrupted() {
		return bad
	}
	if short := o.checkEnd(rest.s.base, rest.tail); short != nil {
		return short
	}
	if rest.unused() || rest.endsAtPage() {
		return nil
	}
	return o.doubt("%s ends inside the batch at position %d", rest.s.path, rest.pos)
}

// dropOpened removes the segments from i on, the last one first, so that a crash in between leaves no gap.
func (l *Log) dropOpened(o *opened, i int) error {
	for n := len(o.segs) - 1; n >= i; n-- {
		s := o.segs[n]
		l.o.Logger.Warn("segment behind a torn tail is removed", "file", s.path, "bytes", s.size.Load())
		s.retire()
		if err := errors.Join(removeFiles(l.fs(), l.dir(), s.base), l.fs().SyncDir(l.dir())); err != nil {
			return err
		}
		o.unsynced = true
	}
	o.segs = o.segs[:i]
	return nil
}
