package commitlog

import (
	"io"
	"os"
	"sort"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// Searches by time, retention, compaction and tiering need the largest timestamp of every segment,
// and opening a log looks up the first batch of each leader epoch. Loading the indexes for that
// would read gigabytes after each restart. So these operations only peek: they read single entries
// from the index files, check them against their batches, and scan the few batches that follow. If
// any check fails, the whole index is loaded, which also repairs it.

// maxPeeks is the number of searches after which it is cheaper to load a segment's index.
const maxPeeks = 32

// findOnce is like find, for a segment that will probably not be searched again.
func (s *segment) findOnce(offset int64) (locatedBatch, bool, error) {
	f, err := s.file.acquire()
	if err != nil {
		return locatedBatch{}, false, err
	}
	defer s.file.release()
	if s.mem.Load() == nil && s.disk.Load() == nil && s.peeks.Add(1) <= maxPeeks {
		if e, _, ok := s.peekOffsets(max(0, offset-s.base)); ok {
			if b, found, err := s.findFrom(f, e, e.Pos > 0, offset, s.size.Load()); err == nil {
				return b, found, nil
			}
		}
	}
	return s.find(offset, s.size.Load())
}

// maxTime returns the segment's largest timestamp and the last offset of the first batch that has
// it, or -1 for both if there is none.
func (s *segment) maxTime() (timestamp, offset int64, err error) {
	for {
		if t, ok := s.knownMaxTime(); ok && t.Timestamp < 0 {
			return -1, -1, nil
		} else if ok {
			return t.Timestamp, s.base + int64(t.Rel), nil
		}
		ok, err := s.peekMaxTime()
		if err == nil && !ok {
			_, err = s.diskIndex()
		}
		if err != nil {
			return -1, -1, err
		}
	}
}

func (s *segment) knownMaxTime() (files.TimeIndexEntry, bool) {
	if x := s.mem.Load(); x != nil {
		return x.maxTime(), true
	}
	if t := s.closedMax.Load(); t != nil {
		return *t, true
	}
	return files.TimeIndexEntry{}, false
}

// peekMaxTime tries to determine and cache the largest timestamp without loading the index.
func (s *segment) peekMaxTime() (bool, error) {
	f, err := s.file.acquire()
	if err != nil {
		return false, err
	}
	defer s.file.release()
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.knownMaxTime(); ok || s.file.retired() { // its files may belong to a replacement
		return ok, nil
	}
	ends, ok := s.readIndexEnds()
	if !ok || !s.indexMatchesLog(f, []files.OffsetIndexEntry{ends.beforeMax, ends.last}, s.size.Load(), ends.max) {
		return false, nil
	}
	from := ends.beforeMax
	if ends.last.Pos-from.Pos >= minSealBytes {
		if !s.hasSeal(files.SuffixIndex, endsChecksum(ends.last, ends.max)) {
			return false, nil
		}
		from = ends.last
	}
	t, ok := s.maxTimeAfter(f, from, ends)
	if ok {
		s.closedMax.Store(&t)
	}
	return ok, nil
}

// maxTimeAfter returns the largest timestamp among ends.max and the batches that begin at an index
// entry or later. It returns false if the scan gets far beyond the last offset entry, because the
// index must then be incomplete.
func (s *segment) maxTimeAfter(f vfs.File, from files.OffsetIndexEntry, ends indexEnds) (files.TimeIndexEntry, bool) {
	sc := newScan(f, s.path, int64(from.Pos), s.size.Load(), s.base, lookupChunk)
	defer sc.close()
	sc.sparse = true
	for t := ends.max; ; {
		h, err := sc.header()
		if err != nil || sc.pos-int64(ends.last.Pos) > minSealBytes || h.LastOffset()-s.base > files.MaxRelOffset {
			return t, err == io.EOF
		}
		if h.MaxTimestamp() > t.Timestamp {
			t = files.TimeIndexEntry{Timestamp: h.MaxTimestamp(), Rel: int32(h.LastOffset() - s.base)}
		}
		sc.skip(h)
	}
}

// indexEnds holds the last entries of a segment's index files, which are not verified yet.
type indexEnds struct {
	max       files.TimeIndexEntry   // the last time entry; its timestamp is -1 if there is none
	beforeMax files.OffsetIndexEntry // the last offset entry at or before max; zero for none
	last      files.OffsetIndexEntry
}

func (s *segment) readIndexEnds() (ends indexEnds, ok bool) {
	ends.max.Timestamp = -1
	ok = s.withIndexFile(files.SuffixTimeIndex, func(f vfs.File, size int64) bool {
		p := make([]byte, min(size, 2*files.TimeIndexEntrySize))
		n, _ := f.ReadAt(p, size-int64(len(p))) // an error leaves too few entries
		times, _ := files.DecodeTimeIndex(p[:n], files.MaxRelOffset)
		if len(times) == 0 {
			return size == 0
		}
		ends.max = times[len(times)-1]
		return len(times)*files.TimeIndexEntrySize == len(p) && ends.max.Timestamp >= 0
	})
	if ok {
		ends.beforeMax, ends.last, ok = s.peekOffsets(int64(ends.max.Rel))
	}
	return ends, ok
}

// peekOffsets searches the offset index's file for the last entry at or before rel, which must not
// be negative. That entry is zero if there is none. It also returns the file's last entry.
func (s *segment) peekOffsets(rel int64) (before, last files.OffsetIndexEntry, ok bool) {
	ok = s.withIndexFile(files.SuffixIndex, func(f vfs.File, size int64) bool {
		n, valid := int(size/files.OffsetIndexEntrySize), true
		fromEnd := func(i int) files.OffsetIndexEntry {
			if i >= n {
				return files.OffsetIndexEntry{}
			}
			p := make([]byte, files.OffsetIndexEntrySize)
			got, _ := f.ReadAt(p, int64(n-1-i)*files.OffsetIndexEntrySize)
			if es, _ := files.DecodeOffsetIndex(p[:got], s.size.Load()); len(es) == 1 {
				return es[0]
			}
			valid = false
			return files.OffsetIndexEntry{}
		}
		reached := func(i int) bool { return int64(fromEnd(i).Rel) <= rel }
		within := 0 // the entry is usually in the file's last page, so the search widens from there
		for !reached(within) {
			within = 2*within + 1
		}
		before, last = fromEnd(sort.Search(within, reached)), fromEnd(0)
		return valid && n > 0
	})
	return before, last, ok
}

// withIndexFile returns the result of read, or false if the file cannot be opened.
func (s *segment) withIndexFile(suffix string, read func(f vfs.File, size int64) bool) bool {
	f, err := s.dir.fs.OpenFile(s.stem+suffix, os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	return err == nil && read(f, size)
}
