package commitlog

import (
	"bytes"
	"errors"
	"io"
	"os"
	"sort"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// A segment has two sparse indexes in Kafka's format, by offset and by time. The active segment
// keeps them in memory (memIndex), so an append writes no index file; syncs write the new entries.
// A closed segment searches the files through mappings (diskIndex), which are opened on first use.
//
// An index is only a cache of the log. Its files have no checksum and are not always synced, so
// they are never trusted: loading compares their last entries with the log and adds what is
// missing, and a search by offset checks its entry against the batch that it points to. A wrong
// index is rebuilt, and never makes the log count as corrupt. If the files cannot be written, the
// index stays in memory.

var errShortIndex = errors.New("the index file is shorter than it was when it was loaded")

// diskIndex returns the index of a closed segment. The first call verifies the files against the log. A nil result means
// that the index is in memory.
func (s *segment) diskIndex() (*diskIndex, error) {
	if d := s.disk.Load(); d != nil {
		return d, nil
	}
	f, err := s.file.acquire()
	if err != nil {
		return nil, err
	}
	defer s.file.release()
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.disk.Load(); d != nil {
		return d, nil
	}
	if s.file.retired() {
		return nil, s.indexReplacedSegment(f)
	}
	x, err := s.loadIndex(f, s.size.Load())
	if err != nil {
		return nil, err
	}
	d, err := s.closeIndexLocked(x)
	if err != nil { // a full disk must not stop readers: the index stays in memory
		s.mem.Store(x)
		return nil, nil
	}
	return d, nil
}

// rebuildIndex rebuilds a wrong index from the log.
func (s *segment) rebuildIndex(f vfs.File) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mem.Load() != nil {
		return s.rebuildMemLocked(f)
	}
	if s.file.retired() {
		return s.indexReplacedSegment(f)
	}
	x := newMemIndex()
	if _, err := s.extendIndex(x, f, 0, s.base, s.size.Load()); err != nil {
		return err
	}
	if old := s.disk.Swap(nil); old != nil {
		old.offsets.retire()
		old.times.retire()
	}
	if _, err := s.closeIndexLocked(x); err != nil {
		s.mem.Store(x)
	}
	return nil
}

// indexReplacedSegment builds an index in memory for the remaining readers of a replaced segment.
// It leaves the index files alone, because they may already belong to the replacement.
func (s *segment) indexReplacedSegment(f vfs.File) error {
	x := newMemIndex()
	_, err := s.extendIndex(x, f, 0, s.base, s.size.Load())
	if err == nil {
		s.mem.Store(x)
	}
	return err
}

// rebuildMemLocked rebuilds the index of an active segment, whose older entries were read from
// files and may be wrong. An entry that the writer adds at the same moment may be lost, which is
// harmless in a sparse index.
func (s *segment) rebuildMemLocked(f vfs.File) error {
	x := s.mem.Load()
	for range 8 {
		offsets, times := x.offsets.cur.Load(), x.times.cur.Load()
		y := newMemIndex()
		if _, err := s.extendIndex(y, f, 0, s.base, s.size.Load()); err != nil {
			return err
		}
		if x.offsets.cur.CompareAndSwap(offsets, y.offsets.cur.Load()) && x.times.cur.CompareAndSwap(times, y.times.cur.Load()) {
			s.indexDirty.Store(true)
			x.written = writtenEntries{}
			return nil
		}
	}
	return nil // the next search tries again
}

// loadIndex reads the index files for the first size bytes of the segment, and rebuilds wrong or missing entries from the
// log.
func (s *segment) loadIndex(f vfs.File, size int64) (*memIndex, error) {
	x, pos, err := s.readIndex(f, size, noLimit)
	if err != nil {
		return nil, err
	}
	_, err = s.extendIndex(x, f, pos, s.base, size)
	return x, err
}

// readIndex reads the valid entries of the index files and returns the position from which the log
// must be scanned for the rest.
//
// Either file may be truncated, so only the part that both cover is used, unless they are sealed
// (see segment_index_checksum.go). Only entries below offset trustBelow are used. That is the
// recovery point after a crash, the new log end after a truncation, and otherwise noLimit.
func (s *segment) readIndex(f vfs.File, size, trustBelow int64) (*memIndex, int64, error) {
	x := newMemIndex()
	if trustBelow <= s.base || s.tooSmallForEntry(size) {
		return x, 0, nil
	}
	p, err := files.ReadIfExists(s.dir.fs, s.stem+files.SuffixIndex)
	if err != nil {
		return nil, 0, err
	}
	offsets, _ := files.DecodeOffsetIndex(p, size)
	if p, err = files.ReadIfExists(s.dir.fs, s.stem+files.SuffixTimeIndex); err != nil {
		return nil, 0, err
	}
	times, _ := files.DecodeTimeIndex(p, files.MaxRelOffset)
	sealed := s.matchesIndexChecksum(offsets, times)
	offsets = offsets[:sort.Search(len(offsets), func(i int) bool { return s.base+int64(offsets[i].Rel) >= trustBelow })]
	if len(offsets) == 0 {
		return x, 0, nil
	}
	times = timesUpTo(times, offsets[len(offsets)-1].Rel)
	if len(times) == 0 && !sealed {
		return x, 0, nil
	}
	t := x.maxTime() // x is still empty, so this means "no timestamp"
	if len(times) > 0 {
		t = times[len(times)-1]
	}
	if !sealed {
		offsets = offsets[:1+sort.Search(len(offsets), func(i int) bool { return offsets[i].Rel >= t.Rel })]
	}
	x.offsets.set(offsets)
	x.times.set(times)
	x.max.entry = t
	if !s.indexMatchesLog(f, offsets, size, t) {
		return newMemIndex(), 0, nil
	}
	end := offsets[len(offsets)-1]
	return x, int64(end.Pos), nil
}

func timesUpTo(times []files.TimeIndexEntry, rel int32) []files.TimeIndexEntry {
	return times[:sort.Search(len(times), func(i int) bool { return times[i].Rel > rel })]
}

func (s *segment) tooSmallForEntry(size int64) bool {
	return size <= int64(s.dir.log.config.Load().IndexIntervalBytes)
}

// indexMatchesLog verifies the last offset entry against the log, and also the time entry t unless
// its timestamp is negative.
func (s *segment) indexMatchesLog(f vfs.File, offsets []files.OffsetIndexEntry, size int64, t files.TimeIndexEntry) bool {
	last := offsets[len(offsets)-1]
	sc := newScan(f, s.path, int64(last.Pos), size, s.base, lookupChunk)
	defer sc.close()
	h, err := sc.header()
	if err != nil || h.LastOffset() != s.base+int64(last.Rel) {
		return false
	}
	if t.Timestamp < 0 {
		return true
	}
	e, _ := searchOffsets(offsets, int64(t.Rel))
	sc.pos, sc.next = int64(e.Pos), s.base
	for {
		h, err := sc.header()
		if err != nil {
			return false
		}
		if h.LastOffset() >= s.base+int64(t.Rel) {
			return h.BaseOffset() <= s.base+int64(t.Rel) && h.MaxTimestamp() == t.Timestamp
		}
		sc.skip(h)
	}
}

// extendIndex adds the batches between the file positions pos and size to the index x. The batch at
// pos has an entry already, unless pos is 0, and its base offset is at least next. It returns the
// end of the last valid batch, even with an error.
func (s *segment) extendIndex(x *memIndex, f vfs.File, pos, next, size int64) (tail, error) {
	sc := newScan(f, s.path, pos, size, next, recoverChunk)
	defer sc.close()
	sc.sparse = true
	sc.stride = pos // the batch of an index entry is often the last one, so read only its header
	interval := int(s.dir.log.config.Load().IndexIntervalBytes)
	t := tail{pos: pos, next: next, epoch: -1}
	for {
		h, err := sc.header()
		if err == io.EOF {
			return t, nil
		}
		if err != nil {
			return t, err
		}
		if h.LastOffset()-s.base > files.MaxRelOffset {
			return t, sc.errCorrupt("offset is too far from the segment's base offset", s.base, h.LastOffset())
		}
		x.add(int32(h.LastOffset()-s.base), sc.pos, h.Size(), h.MaxTimestamp(), interval)
		t.epoch = h.LeaderEpoch()
		sc.skip(h)
		t.pos, t.next = sc.pos, sc.next
	}
}

// closeIndexLocked writes x to the index files of a closed segment and switches searches to them.
func (s *segment) closeIndexLocked(x *memIndex) (*diskIndex, error) {
	x.addTime()
	offsets, times := x.offsets.view(), x.times.view()
	changed, err := s.ensureIndexFile(files.SuffixIndex, files.EncodeOffsetIndex(nil, offsets))
	if err != nil {
		return nil, err
	}
	changedTimes, err := s.ensureIndexFile(files.SuffixTimeIndex, files.EncodeTimeIndex(nil, times))
	if err != nil {
		return nil, err
	}
	if changed || changedTimes {
		s.indexDirty.Store(true)
	}
	return s.useDiskIndexLocked(x), nil
}

// useDiskIndexLocked makes searches go to the index files, which hold exactly x.
func (s *segment) useDiskIndexLocked(x *memIndex) *diskIndex {
	d := &diskIndex{nOffsets: len(x.offsets.view()), nTimes: len(x.times.view())}
	d.offsets = s.indexMapping(files.SuffixIndex, d.nOffsets*files.OffsetIndexEntrySize)
	d.times = s.indexMapping(files.SuffixTimeIndex, d.nTimes*files.TimeIndexEntrySize)
	s.storeIndexChecksum(x)
	s.closedMax.Store(new(x.maxTime()))
	s.disk.Store(d)
	s.mem.Store(nil)
	return d
}

// ensureIndexFile makes the index file with that suffix hold exactly p. It replaces the file and
// does not overwrite it, because a reader may have it mapped.
func (s *segment) ensureIndexFile(suffix string, p []byte) (changed bool, err error) {
	old, err := files.ReadIfExists(s.dir.fs, s.stem+suffix)
	if err != nil {
		return false, err
	}
	if old != nil && bytes.Equal(old, p) {
		return false, nil
	}
	tmp := s.stem + suffix + files.SuffixTmp
	if err := files.WriteUnsynced(s.dir.fs, tmp, p); err != nil {
		return false, err
	}
	return true, s.dir.fs.Rename(tmp, s.stem+suffix)
}

func (s *segment) indexMapping(suffix string, size int) *resource[vfs.Mapping] {
	return newResource(s.dir.cache.indexes, func() (vfs.Mapping, error) {
		f, err := s.dir.fs.OpenFile(s.stem+suffix, os.O_RDONLY, 0)
		if err != nil {
			return nil, err
		}
		defer func() { _ = f.Close() }() // the mapping stays valid after the file is closed
		if n, err := f.Size(); err != nil || n < int64(size) {
			return nil, errors.Join(err, errShortIndex)
		}
		return f.Map(int64(size))
	})
}

// writtenEntries counts the entries of an active segment's index that are in its files.
type writtenEntries struct {
	offsets, times int
	made           bool
	// found indicates that the index files exist from an earlier run. They need no update while the
	// segment is too small for an index entry.
	found bool
}

// flushIndex writes the entries of the active segment that are only in memory. The files are not synced: after a crash
// they are completed from the log.
func (s *segment) flushIndex() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.mem.Load()
	if x == nil || x.written.found && s.tooSmallForEntry(s.size.Load()) {
		return nil
	}
	return s.flushIndexLocked(x)
}

// completeIndex makes the next flushIndex leave index files that Kafka can use without a recovery.
func (s *segment) completeIndex() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.mem.Load(); x != nil {
		x.addTime()
		x.written.found = false
	}
}

func (s *segment) flushIndexLocked(x *memIndex) error {
	offsets, times := x.offsets.view(), x.times.view()
	w := x.written
	if len(offsets) > w.offsets || !w.made {
		p := files.EncodeOffsetIndex(nil, offsets[min(w.offsets, len(offsets)):])
		if err := s.writeEntries(files.SuffixIndex, p, w.offsets*files.OffsetIndexEntrySize); err != nil {
			return err
		}
	}
	if len(times) > w.times || !w.made {
		p := files.EncodeTimeIndex(nil, times[min(w.times, len(times)):])
		if err := s.writeEntries(files.SuffixTimeIndex, p, w.times*files.TimeIndexEntrySize); err != nil {
			return err
		}
	}
	x.written = writtenEntries{offsets: len(offsets), times: len(times), made: true}
	return nil
}

// writeEntries writes p at position pos of the index file with that suffix, and truncates the file
// after p.
func (s *segment) writeEntries(suffix string, p []byte, pos int) error {
	f, err := s.dir.fs.OpenFile(s.stem+suffix, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	if len(p) > 0 {
		_, err = f.WriteAt(p, int64(pos))
	}
	if n, serr := f.Size(); err == nil && (serr != nil || n != int64(pos+len(p))) {
		err = errors.Join(serr, f.Truncate(int64(pos+len(p))))
	}
	return errors.Join(err, f.Close())
}
