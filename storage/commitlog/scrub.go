package commitlog

import (
	"context"
	"errors"
	"io"

	"github.com/karstlog/karst/storage/files"
)

// Scrubbing finds corruption before a client needs the records. Recovery verifies only the batches
// above the recovery point, so a flipped bit in a segment that nobody reads could otherwise go
// unnoticed until the last good replica is gone.
//
// The scrubber only reads. It takes no lock of the log, so it can be throttled freely, and it skips
// a segment that is replaced concurrently. It leaves the repair to the log's owner. Batch checksums
// cannot show that two replicas hold different batches, so it also reports a RangeChecksum of each
// intact range for comparison.

// Corruption is a range of a log whose bytes have changed since they were written.
type Corruption struct {
	From, To int64 // offsets that cannot be trusted; only a read finds the exact range
	Err      error // a *CorruptError
}

// KnownCorruption returns the corruption that the scrubber, compaction or a read has found, or nil.
// TruncateFully clears it, and so does the deletion of the corrupt segments.
func (l *Log) KnownCorruption() *Corruption {
	d := l.corruption.Load()
	if d != nil && d.From < d.To && l.segments.loaded() && l.segments.all()[0].base >= d.To {
		l.corruption.CompareAndSwap(d, nil)
		return nil
	}
	return d
}

// MarkCorrupt records corruption and reports whether the log had no known corruption before.
func (l *Log) MarkCorrupt(d Corruption) bool { return l.corruption.CompareAndSwap(nil, &d) }

// ScrubHooks throttle and observe Log.Scrub.
type ScrubHooks struct {
	Throttle func(bytes int64) error // blocks until the next bytes may be read
	Verified func(RangeChecksum)     // receives each intact range
	Active   bool                    // also verify what the active segment has so far
}

// Scrub verifies the checksums of all closed segments and returns the first corruption. It skips a
// log that has failed or is known to be corrupt, and stops without an error when ctx ends.
func (l *Log) Scrub(ctx context.Context, w ScrubHooks) (*Corruption, error) {
	if l.Size() == 0 || l.KnownCorruption() != nil || l.Load() != nil {
		return nil, nil
	}
	for _, s := range l.segments.all() {
		end := l.segments.endOf(s, l.End())
		if w.Active {
			end = l.segments.endOf(s, noLimit) // the log may grow meanwhile
		} else if s.mem.Load() != nil && s == l.segments.active() {
			break
		}
		var pos int64
		corruption, err := s.scrub(end, ScrubHooks{Verified: w.Verified, Throttle: func(n int64) error {
			l.reader.noteRead(0, s, pos, n, false)
			pos += n
			return w.Throttle(n)
		}})
		switch {
		case corruption != nil && !s.file.retired():
			corruption.To = min(corruption.To, l.End())
			return corruption, nil
		case ctx.Err() != nil:
			return nil, nil
		case err != nil && !errors.Is(err, errRetired):
			return nil, err
		}
	}
	return nil, nil
}

// scrub checks every batch of a segment, which ends before offset end.
func (s *segment) scrub(end int64, w ScrubHooks) (*Corruption, error) {
	f, err := s.file.acquire()
	if err != nil {
		return nil, err
	}
	defer s.file.release()
	sc := newScan(s.dir.queue.BackgroundFile(f), s.path, 0, s.size.Load(), s.base, recoverChunk)
	defer sc.close()
	sum, from := newRangeChecksum(s.base), int64(0)
	for {
		h, err := sc.verifiedBatchBelow(end)
		if sc.pos > from && (err == io.EOF || sc.pos-from >= checksumRangeBytes) {
			w.Verified(sum)
			sum, from = newRangeChecksum(sum.To), sc.pos
		}
		if err == io.EOF {
			return nil, nil
		}
		if files.IsCorrupt(err) {
			return &Corruption{From: sc.next, To: end, Err: err}, nil
		}
		if err == nil {
			err = w.Throttle(int64(len(h)))
		}
		if err != nil {
			return nil, err
		}
		sum.add(h)
		sc.skip(h)
	}
}
