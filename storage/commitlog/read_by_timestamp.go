package commitlog

import (
	"errors"
	"io"
	"math"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

// TimestampOffset is the result of a search by timestamp.
type TimestampOffset struct {
	Offset    int64
	Timestamp int64 // ms
	Epoch     int32 // leader epoch of the record's batch
}

// maxDecompressedBytes is the size limit for decompressing stored batches: none. The topic's limit applied
// when they were appended.
const maxDecompressedBytes = 0

// OffsetForTime finds the first record that has at least the given timestamp, among the offsets
// less than the parameter before. It returns false if there is none. The result is the record's own
// offset, not that of its batch. Like MaxTimestamp it searches from LocalStart on.
func (l *Log) OffsetForTime(timestamp, before int64) (TimestampOffset, bool, error) {
	if err := l.Load(); err != nil {
		return TimestampOffset{}, false, err
	}
	return l.reader.retryIfReplaced(func() (TimestampOffset, bool, error) {
		return l.reader.searchByTime(timestamp, l.start.Load(), min(before, l.end.Load()))
	})
}

// MaxTimestamp finds the first record that has the log's largest timestamp; false for a log without timestamps.
func (l *Log) MaxTimestamp() (TimestampOffset, bool, error) {
	if err := l.Load(); err != nil {
		return TimestampOffset{}, false, err
	}
	return l.reader.retryIfReplaced(func() (TimestampOffset, bool, error) {
		t, ok, err := l.reader.findMaxTimestamp(false)
		if ok || err != nil {
			return t, ok, err
		}
		return l.reader.findMaxTimestamp(true)
	})
}

// findMaxTimestamp finds the first record with the largest timestamp. It takes that timestamp from
// the indexes or, if scan is true, from the batch headers. The indexes can mislead: they also count
// batches that compaction has emptied, whose timestamp no record has.
func (r *reader) findMaxTimestamp(scan bool) (TimestampOffset, bool, error) {
	start, end := r.start.Load(), r.end.Load()
	largest := int64(-1)
	segs := r.segments.all()
	for _, s := range segs[segmentOf(segs, start):] {
		t, offset, err := s.maxTime()
		if err == nil && t >= 0 && (scan || offset < start) { // a maximum below the log start does not count
			t, err = s.maxTimeFrom(start)
		}
		if err != nil {
			return TimestampOffset{}, false, err
		}
		largest = max(largest, t)
	}
	if largest < 0 {
		return TimestampOffset{}, false, nil
	}
	return r.searchByTime(largest, start, end)
}

// maxTimeFrom is the largest timestamp of the batches of s that have records and reach above start.
func (s *segment) maxTimeFrom(start int64) (largest int64, err error) {
	largest = -1
	err = walk([]*segment{s}, start, math.MaxInt64, func(w *visitedBatch) error {
		if w.header.RecordCount() > 0 {
			largest = max(largest, w.header.MaxTimestamp())
		}
		return nil
	})
	return largest, err
}

func (r *reader) retryIfReplaced(f func() (TimestampOffset, bool, error)) (TimestampOffset, bool, error) {
	for {
		t, ok, err := f()
		if !errors.Is(err, errRetired) {
			r.health.reportOffline()
			return t, ok, err
		}
		if err := r.health.check(); err != nil {
			return TimestampOffset{}, false, err
		}
	}
}

func (r *reader) searchByTime(timestamp, start, before int64) (TimestampOffset, bool, error) {
	segs := r.segments.all()
	for i := segmentOf(segs, start); i < len(segs) && segs[i].base < before; i++ {
		largest, _, err := segs[i].maxTime()
		if err != nil {
			return TimestampOffset{}, false, err
		}
		if largest < timestamp {
			continue
		}
		t, ok, err := segs[i].searchTime(timestamp, start, before)
		if ok || err != nil {
			return t, ok, err
		}
	}
	return TimestampOffset{}, false, nil
}

// searchTime finds the first record of the segment in [start, before) with at least that timestamp.
func (s *segment) searchTime(timestamp, start, before int64) (TimestampOffset, bool, error) {
	f, err := s.file.acquire()
	if err != nil {
		return TimestampOffset{}, false, err
	}
	defer s.file.release()
	for try := 0; ; try++ {
		t, ok, err := s.searchTimeIn(f, timestamp, start, before)
		if !errors.Is(err, errIndexWrong) || try == 2 {
			return t, ok, err
		}
		if err := s.rebuildIndex(f); err != nil {
			return TimestampOffset{}, false, err
		}
	}
}

func (s *segment) searchTimeIn(f vfs.File, timestamp, start, before int64) (TimestampOffset, bool, error) {
	pos, err := s.timePosition(timestamp, start)
	if err != nil {
		return TimestampOffset{}, false, err
	}
	sc := newScan(f, s.path, pos, s.size.Load(), s.base, lookupChunk)
	defer sc.close()
	for {
		h, err := sc.header()
		if err == io.EOF || err == nil && h.BaseOffset() >= before {
			return TimestampOffset{}, false, nil
		}
		if err != nil {
			return TimestampOffset{}, false, err
		}
		if h.MaxTimestamp() >= timestamp && h.LastOffset() >= start {
			b, err := sc.wholeBatch(h)
			if err != nil {
				return TimestampOffset{}, false, err
			}
			if t, ok, err := FirstRecordAtOrAfter(b, timestamp, start, before); ok || err != nil {
				return t, ok, err
			}
			h = b
		}
		sc.skip(h)
	}
}

// timePosition returns the file position at which the search for a timestamp begins: at the last
// time index entry below that timestamp, or at offset start if that is later.
func (s *segment) timePosition(timestamp, start int64) (int64, error) {
	e, ok, err := s.lookupTime(timestamp)
	if err != nil {
		return 0, err
	}
	from := start
	if ok {
		from = max(start, s.base+int64(e.Rel))
	}
	b, found, err := s.find(from, s.size.Load())
	if err != nil || !found {
		return s.size.Load(), err
	}
	if ok && from > start && (b.base > from || b.maxTime != e.Timestamp) {
		return 0, errIndexWrong // the batch that the index entry points to has another timestamp
	}
	return b.pos, nil
}

// FirstRecordAtOrAfter finds the first record of b in [start, before) with at least that timestamp.
func FirstRecordAtOrAfter(b batch.Batch, timestamp, start, before int64) (TimestampOffset, bool, error) {
	r := batch.NewReader(maxDecompressedBytes)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return TimestampOffset{}, false, err
	}
	for r.NextOffsetAndTimestamp() {
		rec := r.Record()
		if rec.Offset >= before {
			break
		}
		if rec.Offset >= start && rec.Timestamp >= timestamp {
			return TimestampOffset{Offset: rec.Offset, Timestamp: rec.Timestamp, Epoch: b.LeaderEpoch()}, true, nil
		}
	}
	return TimestampOffset{}, false, r.Err()
}
