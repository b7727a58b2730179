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
//
// A pass (Run) reads the segments that are not compacted yet into a map from each key to its last
// offset. Then it rewrites the log from its beginning, one group of segments at a time, and swaps
// each result in (compaction_swap.go). It never changes a file in place, so appends and reads
// continue during the pass. Offsets never change.
//
// A pass touches only closed segments that are synced and lie below the last stable offset, so
// every transaction in them is decided. A tombstone, or a marker whose transaction has no batches
// left, is not removed immediately, because a consumer may have read the earlier records. The first
// pass sets a delete horizon in its batch, and a pass after that time removes it. Some batches
// remain as headers without records; see needsHeader.
type Compactor struct {
	*state
	writer *writer
	reader *reader
	trash  *Trash
	log    *Log

	mu           sync.Mutex            // held during a compaction pass or a move
	failure      atomic.Pointer[error] // why the last pass failed
	pauses       atomic.Int32          // number of Pause calls that are not resumed yet
	allowedBelow atomic.Int64          // see Release
}

// Compactor returns the log's compactor.
func (l *Log) Compactor() *Compactor { return &l.compactor }

// SetFailure records why compaction fails, for Log.CleanupBlocker to report. nil clears it.
func (cp *Compactor) SetFailure(err error) {
	if err == nil {
		cp.failure.Store(nil)
		return
	}
	cp.failure.Store(&err)
}

// Pause keeps compaction from changing the log's segments until the caller calls resume, which it
// must do once. Pause does not wait: it returns false while a pass or a move is under way.
func (cp *Compactor) Pause() (resume func(), ok bool) {
	if !cp.mu.TryLock() {
		return nil, false
	}
	defer cp.mu.Unlock()
	cp.pauses.Add(1)
	return func() { cp.pauses.Add(-1) }, true
}

// AllowCompactionBelow lets a log with Config.Ingesting compact the records below an offset. The
// permission lasts until the log is closed, or truncated below that offset.
func (cp *Compactor) AllowCompactionBelow(below int64) {
	cp.allowedBelow.Store(min(below, cp.end.Load()))
}

// CompactionAllowedBelow returns the offset that was set with AllowCompactionBelow, or 0.
func (cp *Compactor) CompactionAllowedBelow() int64 { return cp.allowedBelow.Load() }

// CompactedUpTo returns the offset that compaction has reached, including a pass that is still
// running or was interrupted. Below that offset, tombstones and superseded records may be missing
// from the log. The log must be loaded.
func (cp *Compactor) CompactedUpTo() int64 {
	return min(cp.end.Load(), max(cp.gaps.compactionReach.get(), cp.cleaned.Load(), cp.removals.below.Load()))
}

// CompactStats describes the result of one compaction pass.
type CompactStats struct {
	From, To      int64 // the newly compacted offsets; the next compaction starts at To
	Read, Written int64 // bytes, including the scan for keys
	Before, After int64 // size of the compacted segments before and after the pass
	Keys          int   // distinct keys in [From, To)
	KeyMapFull    bool  // the key map filled up before the end of the log
}

// CompactOptions are the clock and the limits of one compaction.
type CompactOptions struct {
	Now        time.Time
	MaxBytes   int64                                    // memory for the key map
	LoadFactor float64                                  // how full the key map may become
	Throttle   func(ctx context.Context, n int64) error // called with the bytes that were read or written; nil for none
	// Maximum size of an output segment; 0 for the format's limit.
	maxFile int64
}

// Urgency returns the log's need for compaction and its dirty ratio. The need is 0 if no pass is
// due, 2 if records are older than max.compaction.lag.ms, and otherwise the dirty ratio. Urgency
// first rolls the active segment if it holds such old records (KIP-354), or if it must be compacted
// because the disk is running out of space.
func (cp *Compactor) Urgency(now time.Time) (need, ratio float64, err error) {
	if cp.corruption.Load() != nil || !cp.segments.loaded() && cp.segments.bytes.Load() == 0 {
		return 0, 0, nil
	}
	if err := cp.log.Load(); err != nil {
		return 0, 0, err
	}
	if cp.config.Load().MaxCompactionLag != math.MaxInt64 {
		if err := cp.writer.rollIfTooOld(cp.wallClockAtLeast(now)); err != nil {
			return 0, 0, err
		}
	}
	c, err := cp.rollEarly(now)
	if err != nil || c.dirtyBytes == 0 {
		return 0, 0, asErrSegmentReplaced(err)
	}
	switch ratio := c.ratio(); {
	case c.forced:
		return 2, ratio, nil
	case ratio > cp.config.Load().MinDirtyRatio, cp.dueEarly(c.cleanBytes, c.dirtyBytes):
		return ratio, ratio, nil
	default:
		return 0, ratio, nil
	}
}

// Run makes one pass over the log, concurrently with appends and reads. It keeps the last record of each key and removes
// aborted records and expired tombstones and markers. Offsets do not change. After an error, completed segments stay
// compacted and the others are unchanged.
//
// Errors: *files.CorruptError, *files.FullError, ErrSegmentReplaced, I/O errors and the error of ctx.
func (cp *Compactor) Run(ctx context.Context, o CompactOptions) (CompactStats, error) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if err := cp.log.Load(); err != nil {
		return CompactStats{}, err
	}
	defer cp.health.reportOffline()
	c, err := cp.cleanable(o.Now)
	if err != nil || c.dirtyBytes == 0 {
		return CompactStats{}, err
	}
	// The markers that ended the transactions in these segments may lie in later, unsynced
	// segments. If a power loss discarded a marker after its records were removed, this log would
	// no longer show that the transaction needs a marker. The sync also advances the recovery point
	// past the records that are durable only in the journal.
	if err := cp.log.Sync(); err != nil {
		return CompactStats{}, err
	}
	p, term := &compactionPass{cp: cp, ctx: ctx, o: o, c: c}, cp.config.Load().DeleteRetention
	p.horizon = cp.wallClockAtLeast(o.Now).Add(term).UnixMilli()
	p.expiredUpTo = cp.excludeDowntime(o.Now, term).UnixMilli()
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
	p.lastOf, p.epoch = cp.writer.lastBatches(), math.MaxInt32
	p.txns = newTxnTracker(p.aborted)
	keys := p.keys.n
	for _, g := range p.groups() {
		if err := p.compactGroup(g); err != nil {
			return p.stats, err
		}
	}
	if p.noSpace != nil {
		return p.stats, p.noSpace
	}
	cp.cleaned.Store(p.upper)
	p.stats.To, p.stats.Keys = p.upper, keys
	return p.stats, nil
}

// ErrSegmentReplaced indicates that a truncation or deletion removed the segments that a compaction
// or move was working on.
var ErrSegmentReplaced = errors.New("operation interrupted: the log was truncated or deleted concurrently")

// cleanableRange is the range of a log that may be compacted.
type cleanableRange struct {
	segs  []*segment // all segments of the log
	n     int        // the first n segments may be compacted
	dirty int64      // first offset that was not cleaned yet
	end   int64      // base offset of segs[n]; compaction stops there

	cleanBytes, dirtyBytes int64 // sizes of the compacted and uncompacted parts of the first n segments
	forced                 bool  // max.compaction.lag.ms forces a pass
}

// ratio is the dirty share of the cleanable bytes (min.cleanable.dirty.ratio).
func (c *cleanableRange) ratio() float64 {
	if c.dirtyBytes == 0 {
		return 0
	}
	return float64(c.dirtyBytes) / float64(c.cleanBytes+c.dirtyBytes)
}

// cleanable returns the segments that may be compacted now. They are closed and synced, lie below
// the last stable offset, and are older than min.compaction.lag.ms (Kafka:
// LogCleanerManager.cleanableOffsets).
func (cp *Compactor) cleanable(now time.Time) (cleanableRange, error) {
	c := cleanableRange{segs: cp.segments.all()}
	limit := min(cp.stableOffset(), cp.durable.Load())
	if config := cp.config.Load(); config.SuspendCleanup || cp.pauses.Load() > 0 {
		limit = -1
	} else if config.Archive.Exists {
		limit = min(limit, config.Archive.End)
	}
	if cp.config.Load().Ingesting {
		limit = min(limit, cp.CompactionAllowedBelow())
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
	// The last compaction ended inside this segment.
	if first := segmentOf(c.segs, c.dirty); first < c.n && c.segs[first].base < c.dirty {
		c.cleanBytes -= c.segs[first].size.Load()
		c.dirtyBytes += c.segs[first].size.Load()
	}
	var err error
	c.forced, err = cp.exceedsMaxLag(&c, now)
	return c, err
}

// exceedsMaxLag reports whether the oldest record that was not cleaned is older than
// max.compaction.lag.ms.
func (cp *Compactor) exceedsMaxLag(c *cleanableRange, now time.Time) (bool, error) {
	maximum := cp.config.Load().MaxCompactionLag
	if maximum == math.MaxInt64 || c.dirtyBytes == 0 {
		return false, nil
	}
	s := c.segs[segmentOf(c.segs, c.dirty)]
	b, ok, err := s.find(c.dirty, s.size.Load())
	return ok && b.maxTime >= 0 && now.UnixMilli()-b.maxTime > maximum.Milliseconds(), err
}
