package commitlog

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// Compactor compacts one log: it keeps the last record of each key.
type Compactor struct {
	*state
	writer *writer
	reader *reader
	trash  *Trash
	log    *Log

	mu        sync.Mutex            // held by a pass or a move
	failure   atomic.Pointer[error] // why the last pass failed
	keyMapEnd atomic.Int64          // the latest pass may drop records in favour of those below this offset
	pauses    atomic.Int32          // see Pause
}

// Compactor returns the log's compactor.
func (l *Log) Compactor() *Compactor { return &l.compactor }

// SetFailure records why compaction fails, for Log.Blockage to report. nil clears it.
func (cp *Compactor) SetFailure(err error) {
	if err == nil {
		cp.failure.Store(nil)
		return
	}
	cp.failure.Store(&err)
}

// Pause keeps the log's segments as they are until resume is called, once. It does not wait, and
// returns false while a pass or a move is under way.
func (cp *Compactor) Pause() (resume func(), ok bool) {
	if !cp.mu.TryLock() {
		return nil, false
	}
	defer cp.mu.Unlock()
	cp.pauses.Add(1)
	return func() { cp.pauses.Add(-1) }, true
}

// Reach returns the offset below which this log may lack tombstones, or records that later ones
// have replaced. The log must be loaded.
func (cp *Compactor) Reach() int64 {
	removed, _ := cp.removals.Get()
	return max(removed, cp.cleaned.Load(), cp.keyMapEnd.Load())
}

// CompactStats says what one pass over a log did.
type CompactStats struct {
	From, To      int64 // the newly compacted offsets; the next pass starts at To
	Read, Written int64 // bytes, including the scan for keys
	Before, After int64 // bytes of the segments that were cleaned
	Keys          int   // distinct keys in [From, To)
	Full          bool  // the key map filled up before the end of the log
}

// CompactOptions are the clock and the limits of one pass.
type CompactOptions struct {
	Now        time.Time
	MaxBytes   int64                                    // of the map of keys
	LoadFactor float64                                  // how full it may become
	Throttle   func(ctx context.Context, n int64) error // called with the bytes that were read or written; nil for none
	maxFile    int64                                    // bytes of an output segment; 0 is the format's limit
}

// Urgency returns the log's dirty ratio and its need for compaction: 0 for none, the ratio, or 2 if records are overdue.
// It first rolls an active segment that holds overdue records (KIP-354).
func (cp *Compactor) Urgency(now time.Time) (need, ratio float64, err error) {
	if cp.damage.Load() != nil || !cp.segments.loaded() && cp.segments.bytes.Load() == 0 {
		return 0, 0, nil
	}
	if err := cp.log.Load(); err != nil {
		return 0, 0, err
	}
	if cp.config.Load().MaxCompactionLag != math.MaxInt64 {
		if err := cp.writer.rollAged(now); err != nil {
			return 0, 0, err
		}
	}
	c, err := cp.cleanable(now)
	if err != nil || c.dirtyBytes == 0 {
		return 0, 0, asErrReplaced(err)
	}
	switch ratio := c.ratio(); {
	case c.forced:
		return 2, ratio, nil
	case ratio > cp.config.Load().MinDirtyRatio:
		return ratio, ratio, nil
	default:
		return 0, ratio, nil
	}
}

// Run makes one pass over the log, concurrently with appends and reads. It keeps the last record of each key and removes
// aborted records and expired tombstones and markers. Offsets do not change. After an error, completed segments stay
// compacted and the others are unchanged.
//
// Errors: *files.CorruptError, ErrReplaced, I/O errors and the error of ctx.
func (cp *Compactor) Run(ctx context.Context, o CompactOptions) (CompactStats, error) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if err := cp.log.Load(); err != nil {
		return CompactStats{}, err
	}
	defer cp.health.report()
	c, err := cp.cleanable(o.Now)
	if err != nil || c.dirtyBytes == 0 {
		return CompactStats{}, err
	}
	// The markers that made these segments stable may lie beyond them. If a power cut took one after
	// its records were removed, this log would no longer show that the transaction needs a marker.
	if err := cp.log.Sync(); err != nil {
		return CompactStats{}, err
	}
	p := &compactionPass{cp: cp, ctx: ctx, o: o, c: c, horizon: o.Now.Add(cp.config.Load().DeleteRetention).UnixMilli()}
	p.stats.From = c.dirty
	if p.aborted, err = cp.reader.abortedAmong(c.segs, c.end); err != nil {
		return p.stats, err
	}
	if err := p.collectKeys(); err != nil || p.upper <= c.dirty {
		return p.stats, err
	}
	if err := cp.removals.raise(0); err != nil {
		return p.stats, err
	}
	cp.keyMapEnd.Store(p.upper)
	p.lastOf, p.epoch = cp.writer.lastBatches(), math.MaxInt32
	p.txns = newTxnTracker(p.aborted)
	for _, g := range p.groups() {
		if err := p.compactGroup(g); err != nil {
			return p.stats, err
		}
	}
	cp.cleaned.Store(p.upper)
	p.stats.To, p.stats.Keys = p.upper, p.keys.n
	return p.stats, nil
}

// ErrReplaced says that a truncation or deletion removed the segments that a compaction or move was working on.
var ErrReplaced = errors.New("the log was truncated or deleted meanwhile")

// cleanable is the range of a log that may be compacted.
type cleanable struct {
	segs  []*segment // all segments of the log
	n     int        // the first n may be compacted
	dirty int64      // first offset that was not cleaned yet
	end   int64      // base of segment n: nothing from there on is touched

	cleanBytes, dirtyBytes int64 // of the first n segments: compacted before, and not yet
	forced                 bool  // by max.compaction.lag.ms
}

// ratio is the dirty share of the cleanable bytes (min.cleanable.dirty.ratio).
func (c *cleanable) ratio() float64 {
	if c.dirtyBytes == 0 {
		return 0
	}
	return float64(c.dirtyBytes) / float64(c.cleanBytes+c.dirtyBytes)
}

// cleanable determines what may be cleaned now: whole segments below the last stable offset, older than
// min.compaction.lag.ms, on disk, and not the active one (Kafka: LogCleanerManager.cleanableOffsets).
func (cp *Compactor) cleanable(now time.Time) (cleanable, error) {
	c := cleanable{segs: cp.segments.all()}
	limit := min(cp.stableOffset(), cp.synced.Load())
	if config := cp.config.Load(); config.Hold || cp.pauses.Load() > 0 {
		limit = -1
	} else if config.Archive.Exists {
		limit = min(limit, config.Archive.End)
	}
	minLag := cp.config.Load().MinCompactionLag.Milliseconds()
	for c.n+1 < len(c.segs) && c.segs[c.n+1].base <= limit {
		if minLag > 0 {
			t, _, err := c.segs[c.n].maxTime()
			if err != nil {
				return c, err
			}
			if t > now.UnixMilli()-minLag {
				break
			}
		}
		c.n++
	}
	c.end = c.segs[c.n].base
	c.dirty = max(cp.cleaned.Load(), cp.start.Load(), c.segs[0].base)
	if c.dirty > cp.end.Load() {
		c.dirty = c.segs[0].base
	}
	for _, s := range c.segs[:c.n] {
		if s.base < c.dirty {
			c.cleanBytes += s.size.Load()
		} else {
			c.dirtyBytes += s.size.Load()
		}
	}
	if first := segmentOf(c.segs, c.dirty); first < c.n && c.segs[first].base < c.dirty { // a pass ended inside it
		c.cleanBytes -= c.segs[first].size.Load()
		c.dirtyBytes += c.segs[first].size.Load()
	}
	var err error
	c.forced, err = cp.overdue(&c, now)
	return c, err
}

// overdue reports whether the oldest record that was not cleaned is older than max.compaction.lag.ms.
func (cp *Compactor) overdue(c *cleanable, now time.Time) (bool, error) {
	maximum := cp.config.Load().MaxCompactionLag
	if maximum == math.MaxInt64 || c.dirtyBytes == 0 {
		return false, nil
	}
	s := c.segs[segmentOf(c.segs, c.dirty)]
	b, ok, err := s.find(c.dirty, s.size.Load())
	return ok && b.maxTime >= 0 && now.UnixMilli()-b.maxTime > maximum.Milliseconds(), err
}
