package commitlog

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/storage/files"
)

// LogStartState gives replication access to a log's start offset: how much of the deletion was
// authoritative (the agreed start), and which records retention would still keep. The leader and
// its followers use it to compare their log start offsets.
type LogStartState struct{ l *Log }

// StartState returns the LogStartState of a log.
func (l *Log) StartState() LogStartState { return LogStartState{l} }

// SetIsLeader sets the function that reports whether a log with Config.Replicated is the leader.
// Retention calls it once in each run, without locks.
func (f LogStartState) SetIsLeader(isLeader func() bool) { f.l.retention.isLeader.Store(&isLeader) }

// DiskRunningOut returns DiskSpace.RunningOut for the log's disk.
func (f LogStartState) DiskRunningOut() bool { return f.l.dir().space.RunningOut() }

// mayRaiseStart reports whether this log's own retention limits may raise its log start offset.
// Only a leader's or an unreplicated log's may.
func (r *retention) mayRaiseStart() bool {
	isLeader := r.isLeader.Load()
	return !r.config.Load().Replicated || isLeader != nil && (*isLeader)()
}

// AgreedStart returns the offset below which records were deleted by AdvanceStartOffset or by a
// leader's retention, so that all replicas may delete them. The log start offset is higher if an
// earlier release, Kafka or a data loss has raised it. AgreedStart does not load the log.
func (f LogStartState) AgreedStart() int64 { return min(f.l.Start(), f.l.gaps.agreed.get()) }

// Sync makes the agreed start offset survive a power loss.
func (f LogStartState) Sync() error {
	f.l.syncing.Lock() // so that a move cannot switch directories meanwhile
	defer f.l.syncing.Unlock()
	if err := f.l.health.check(); err != nil {
		return err
	}
	return f.l.dir().sync()
}

// FollowLeader raises the log start offset and the agreed start offset to the leader's, each at
// most to the high watermark. It does not load the log if neither changes.
func (f LogStartState) FollowLeader(start, agreed int64) error {
	if agreed = min(agreed, f.l.HighWatermark()); agreed > f.AgreedStart() {
		if err := f.l.AdvanceStartOffset(agreed); err != nil {
			return err
		}
	}
	if min(start, f.l.HighWatermark()) <= f.l.Start() {
		return nil
	}
	if err := f.l.readyToWrite(); err != nil {
		return err
	}
	f.l.writer.mu.Lock()
	defer f.l.writer.mu.Unlock()
	f.l.writer.raiseStartLocked(min(start, f.l.hw.Load()))
	return nil
}

// AdvanceToLocalStart raises the log start offset to LocalStart, as ArchiveConfig.Dropped allows.
// The new offset counts as agreed only on a leader, because a follower may have kept fewer local
// records.
func (f LogStartState) AdvanceToLocalStart(isLeader bool) error {
	if err := f.l.readyToWrite(); err != nil {
		return err
	}
	f.l.writer.dropArchived(isLeader)
	return nil
}

func (w *writer) dropArchived(isLeader bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if to := w.localStart(); isLeader && to > w.start.Load() {
		w.agreeStartLocked(to)
	} else {
		w.raiseStartLocked(to)
	}
}

// agreeStartLocked raises the agreed start offset and the log start offset. That must succeed on a
// full disk, so a failure to write the gap mark is tolerated: without it, the other replicas merely
// verify the log start offset after the next restart.
func (w *writer) agreeStartLocked(to int64) {
	if m := &w.gaps.agreed; to > m.get() && w.config.Load().Replicated && w.health.check() == nil {
		if err := files.IgnoreDiskFull(m.rename(w.fs(), w.path(), to)); err != nil {
			w.o.Logger.Warn("failed to save the log start offset confirmed by the replicas", "offset", to, "err", err)
		}
		m.offset.Store(to)
	}
	w.raiseStartLocked(to)
}

const (
	// maxClockSkew is how much too early another replica may have deleted a record, because clocks
	// differ.
	maxClockSkew = time.Minute
	// maxSizeFactor is used to estimate the size of the records that a log has not fetched yet:
	// they are assumed to be this many times larger than the log's average record.
	maxSizeFactor = 4
)

// RetentionKeepsAny reports whether retention would keep some record in [from, to), regardless of
// where the segment boundaries lie. end is the partition's end offset, which this log may not have
// reached.
//
// It uses the wall clock. The clock of ApplyRetention does not advance for a while after startup,
// and by that clock every deletion by another replica would look like data loss.
func (f LogStartState) RetentionKeepsAny(from, to, end int64) (bool, error) {
	l, c := f.l, f.l.config.Load()
	_, rest, err := f.locate(to)
	if err != nil {
		return false, err
	}
	if own := l.End() - l.segments.all()[0].base; own > 0 {
		rest += maxSizeFactor * max(0, end-l.End()) * (l.Size() / own)
	}
	if c.Delete && c.RetentionBytes >= 0 && rest >= c.RetentionBytes {
		return false, nil
	}
	if !c.Delete || c.RetentionAge < 0 {
		first, _, err := f.locate(from)
		return first < to, err
	}
	return f.hasUnexpired((c.RetentionAge - min(maxClockSkew, c.RetentionAge/10)).Milliseconds(), from, to)
}

// hasUnexpired reports whether some record in [from, to) has never been older than age, in
// milliseconds. While a segment has a timestamp in the future, retention uses the age of its file
// instead.
func (f LogStartState) hasUnexpired(age, from, to int64) (bool, error) {
	l, now := f.l, f.l.o.Wall().UnixMilli()
	for {
		record, found, err := l.reader.retryIfReplaced(func() (TimestampOffset, bool, error) {
			return l.reader.searchByTime(max(0, now-age), from, to)
		})
		if !found || err != nil {
			return false, err
		}
		segs := l.segments.all()
		i := segmentOf(segs, max(record.Offset, segs[0].base))
		largest, _, timeErr := segs[i].maxTime()
		written, fileErr := segs[i].modified()
		if err := cmp.Or(timeErr, fileErr); err != nil || min(now, largest)-written <= age {
			return true, err
		}
		if i+1 == len(segs) {
			return false, nil
		}
		from = segs[i+1].base
	}
}

// IsInsideBatch reports whether an offset is known to lie inside a batch, after its first record.
func (f LogStartState) IsInsideBatch(offset int64) bool {
	base, _, err := f.locate(offset)
	return err == nil && base < offset
}

// locate returns the base offset of the first batch that reaches offset, or noLimit, and the bytes
// from that batch to the log's end.
func (f LogStartState) locate(offset int64) (base, rest int64, err error) {
	if err := f.l.Load(); err != nil {
		return 0, 0, err
	}
	segs := f.l.segments.all()
	for segs = segs[segmentOf(segs, max(offset, segs[0].base)):]; len(segs) > 0; segs = segs[1:] {
		s := segs[0]
		if b, found, err := s.find(max(offset, s.base), s.size.Load()); found || err != nil {
			return b.base, totalSize(segs) - b.pos, err
		}
	}
	return noLimit, 0, nil
}

// SegmentStats returns the end offset, the size and the time since the last write (in ms) of each
// segment, the oldest first.
func (f LogStartState) SegmentStats() (ends, sizes, idleMillis []int64, err error) {
	if f.l.Size() == 0 { // not worth loading
		return nil, nil, nil, nil
	}
	if err := f.l.Load(); err != nil {
		return nil, nil, nil, err
	}
	now := f.l.o.Wall().UnixMilli()
	for _, s := range f.l.segments.all() {
		written, err := s.modified()
		if err != nil { // retention has just deleted the segment, or would fail on the same error
			written = now
		}
		ends, sizes = append(ends, s.base), append(sizes, s.size.Load())
		idleMillis = append(idleMillis, max(0, now-written))
	}
	return append(ends[1:], f.l.End()), sizes, idleMillis, nil
}
