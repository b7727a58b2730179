package commitlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// segment is one .log file of a log, with the batches from offset base on. Its bytes below size
// never change, so a reader may hold the file for as long as it likes. A truncation therefore
// replaces the segment with a new one, and retires the old one.
type segment struct {
	dir  *partitionDir
	base int64
	stem string // path without suffix
	path string // of the .log file
	file *resource[vfs.File]
	size atomic.Int64 // bytes of complete batches; readers see no more

	// The field mem has the index while the segment is active, and the field disk once it is closed.
	// The latter is loaded on first use.
	mem  atomic.Pointer[memIndex]
	disk atomic.Pointer[diskIndex]
	mu   sync.Mutex // held while the on-disk index is loaded, and while index files are written
	// closedMax is the largest timestamp of a closed segment, once it is known. mem takes precedence.
	closedMax atomic.Pointer[files.TimeIndexEntry]
	recent    atomic.Pointer[recentAppends] // nil until this process appends to the segment
	peeks     atomic.Int32                  // searches that have not loaded the index

	unsynced      atomic.Bool  // the .log file has unsynced bytes
	unsyncedBytes atomic.Int64 // an estimate of how many bytes are unsynced
	// The index has entries that are only in memory, or written and not synced.
	indexDirty      atomic.Bool
	hasAborted      atomic.Bool // there is a transaction index
	abortedDirty    atomic.Bool // the transaction index has unsynced entries
	abortedVerified atomic.Bool // the transaction index was verified against the log
	// Checksum of the entries that this process appended to the transaction index.
	abortedSum atomic.Uint32
	// The entries of the transaction index while compaction swaps its file in; otherwise nil.
	swapAborted atomic.Pointer[[]files.TxnIndexEntry]

	// The bytes below durableSize are synced, here or in the journal. It is 0 until the first sync
	// after a truncation or a move.
	durableSize atomic.Int64
	// The bytes below journaledSize are in a commit of the journal, which may still be in flight.
	journaledSize atomic.Int64

	auxSyncs extraSyncErrors
	prealloc preallocation
	rolled   atomic.Bool // the segment is closed, but finishRolls has not processed it yet

	// Only the goroutine that appends uses these fields.
	firstTime int64 // largest timestamp of the first batch, -1 while there is none
	created   int64 // when the segment was created, or last modified if it was found on disk: wall clock, ms
}

// diskIndex is the index of a closed segment: mapped files and the numbers of entries in them.
type diskIndex struct {
	offsets, times   *resource[vfs.Mapping]
	nOffsets, nTimes int
}

func newSegment(dir *partitionDir, base int64) *segment {
	s := &segment{dir: dir, base: base, firstTime: -1}
	s.path = dir.cache.paths.store(files.SegmentPath(dir.path, base, files.SuffixLog))
	s.stem = strings.TrimSuffix(s.path, files.SuffixLog)
	s.file = newResource(dir.cache, func() (vfs.File, error) { return s.dir.fs.OpenFile(s.path, os.O_RDWR, 0o644) })
	s.file.dirty = s.unsynced.Load
	s.file.beforeEvict = func(f vfs.File) {
		if s.unsynced.Load() { // a write-back error would be lost with the descriptor
			if err := s.auxSyncs.sync(f); err != nil {
				s.dir.fail(fmt.Errorf("cannot sync a segment before closing it: %w", err))
			}
		}
	}
	return s
}

// createSegment makes the file of a new active segment. The caller syncs the directory before the segment gets index files
// or counts as synced.
func (d *partitionDir) createSegment(base int64) (*segment, error) {
	s := newSegment(d, base)
	f, err := d.fs.OpenFile(s.path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return nil, err
	}
	if err := s.extendToLimit(f); err != nil {
		return nil, errors.Join(err, f.Close(), d.fs.Remove(s.path))
	}
	s.mem.Store(newMemIndex())
	s.file.adopt(f)
	return s, nil
}

// createFirstSegment creates the segment of a log that has none, and syncs the directory.
func (d *partitionDir) createFirstSegment(base int64) (*segment, error) {
	s, err := d.createSegment(base)
	if err != nil {
		return nil, err
	}
	if err := d.fs.SyncDir(d.path); err != nil {
		s.retire()
		return nil, errors.Join(err, d.fs.Remove(s.path))
	}
	s.created = d.log.o.Wall().UnixMilli()
	return s, nil
}

// locatedBatch is the file position and the main header fields of a batch that was found in a
// segment.
type locatedBatch struct {
	pos, size  int64
	base, next int64
	expected   int64 // the base offset that the search expected; it is lower than base after a gap
	maxTime    int64
	producerID int64
	epoch      int32
	control    bool
	emptied    bool // compaction has removed all records of the segment
}

func locate(h batch.Batch, pos int64) locatedBatch {
	return locatedBatch{
		pos: pos, size: int64(h.Size()), base: h.BaseOffset(), expected: h.BaseOffset(), next: h.NextOffset(),
		maxTime: h.MaxTimestamp(), producerID: h.ProducerID(), epoch: h.LeaderEpoch(), control: h.Control(),
		emptied: h.RecordCount() == 0,
	}
}

// find returns the batch that holds offset, or else the next batch. It searches only below file
// position limit. If the index contradicts the log, find rebuilds it.
func (s *segment) find(offset, limit int64) (locatedBatch, bool, error) {
	f, err := s.file.acquire()
	if err != nil {
		return locatedBatch{}, false, err
	}
	defer s.file.release()
	for try := 0; ; try++ {
		b, ok, err := s.findIn(f, offset, limit)
		if !errors.Is(err, errIndexWrong) || try == 2 {
			return b, ok, err
		}
		if err := s.rebuildIndex(f); err != nil {
			return locatedBatch{}, false, err
		}
	}
}

var errIndexWrong = errors.New("the segment's index is inconsistent with the log")

func (s *segment) findIn(f vfs.File, offset, limit int64) (locatedBatch, bool, error) {
	e, indexed, err := s.lookup(offset - s.base)
	// The index entry is for a batch that was appended after the caller chose its limit.
	for err == nil && indexed && int64(e.Pos) >= limit {
		e, indexed, err = s.lookup(int64(e.Rel) - 1)
	}
	if err != nil {
		return locatedBatch{}, false, err
	}
	return s.findFrom(f, e, indexed, offset, limit)
}

// findFrom scans for offset from the index entry e on, or from the file's start if indexed is false.
func (s *segment) findFrom(f vfs.File, e files.OffsetIndexEntry, indexed bool, offset, limit int64,
) (locatedBatch, bool, error) {
	sc := newScan(f, s.path, int64(e.Pos), limit, s.base, lookupChunk)
	defer sc.close()
	sc.sparse = true
	for first := true; ; first = false {
		h, err := sc.header()
		if err == io.EOF {
			return locatedBatch{}, false, nil
		}
		if first && indexed && (files.IsCorrupt(err) || err == nil && h.LastOffset() != s.base+int64(e.Rel)) {
			return locatedBatch{}, false, errIndexWrong
		}
		if err != nil {
			return locatedBatch{}, false, err
		}
		if h.LastOffset() >= offset {
			b := locate(h, sc.pos)
			if !first || !indexed {
				b.expected = sc.next
			}
			return b, true, nil
		}
		sc.skip(h)
	}
}

// lookup searches the index for the last entry at or before the relative offset.
func (s *segment) lookup(rel int64) (e files.OffsetIndexEntry, ok bool, err error) {
	err = s.searchIndex(func(x *memIndex) { e, ok = searchOffsets(x.offsets.view(), rel) }, func(d *diskIndex) error {
		return readMapped(d.offsets, d.nOffsets, func(p []byte) { e, ok = files.SearchOffsetIndex(p, d.nOffsets, rel) })
	})
	return e, ok, err
}

// lookupTime searches the time index for the last entry below timestamp.
func (s *segment) lookupTime(timestamp int64) (e files.TimeIndexEntry, ok bool, err error) {
	err = s.searchIndex(func(x *memIndex) { e, ok = searchTimes(x.times.view(), timestamp) }, func(d *diskIndex) error {
		return readMapped(d.times, d.nTimes, func(p []byte) { e, ok = files.SearchTimeIndex(p, d.nTimes, timestamp) })
	})
	return e, ok, err
}

// searchIndex calls inMemory or onDisk, depending on where the index is. It rebuilds index files
// that are missing or too short, or whose mapping faults. The rebuild reads them with pread, so
// that a failing disk reports its error.
func (s *segment) searchIndex(inMemory func(*memIndex), onDisk func(*diskIndex) error) error {
	for rebuilt := false; ; {
		if x := s.mem.Load(); x != nil {
			inMemory(x)
			return nil
		}
		d, err := s.diskIndex()
		if err != nil {
			return err
		}
		if d == nil {
			continue
		}
		switch err = onDisk(d); {
		case errors.Is(err, errRetired):
			return errIndexWrong
		case rebuilt || !isUnreadableIndex(err):
			return err
		}
		s.dir.log.o.Logger.Warn("rebuilding an unreadable segment index", "segment", s.stem, "err", err)
		f, err := s.file.acquire()
		if err != nil {
			return err
		}
		err, rebuilt = s.rebuildIndex(f), true
		s.file.release()
		if err != nil {
			return err
		}
	}
}

func isUnreadableIndex(err error) bool {
	_, fault := errors.AsType[*vfs.MappingFaultError](err)
	return fault || errors.Is(err, fs.ErrNotExist) || errors.Is(err, errShortIndex)
}

// readMapped passes an index file to the function read, unless the file has no entries.
func readMapped(file *resource[vfs.Mapping], entries int, read func([]byte)) error {
	if entries == 0 {
		return nil
	}
	m, err := file.acquire()
	if err != nil {
		return err
	}
	defer file.release()
	return vfs.CatchMappingFault(func() { read(m.Bytes()) })
}

// modified returns the modification time of the .log file, in ms.
func (s *segment) modified() (int64, error) {
	i, err := s.dir.fs.Stat(s.path)
	if err != nil {
		return 0, err
	}
	return i.ModTime().UnixMilli(), nil
}

// retire takes the segment's files out of use, and reports whether no reader holds the .log file.
// Readers keep the files open until they finish.
func (s *segment) retire() (idle bool) {
	if d := s.disk.Load(); d != nil {
		d.offsets.retire()
		d.times.retire()
	}
	return s.file.retire()
}

// retireFully retires a segment whose files are about to be removed or replaced. It waits for a reader that is writing the
// index files, and no reader writes them afterwards.
func (s *segment) retireFully() (idle bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.retire()
}
