package commitlog

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// Log is one partition's log: record batches in offset order, in indexed segments of bounded size, with the state of its
// producers and its leader epochs. Its methods check their arguments, take the locks and leave the work to its parts.
//
// One goroutine writes at a time, under the append lock (writer.mu). Readers take no lock: the list of segments is
// replaced as a whole, and an end offset moves only after the bytes below it were written.
//
// Invariants:
//  1. Start <= LocalStart <= HighWatermark <= End, and RecoveryPoint <= SyncedEnd <= End.
//  2. Bytes below a segment's size never change; a truncation replaces the segment.
//  3. The recovery point moves only after a sync that covered everything below it.
//  4. After a failed sync nothing is written, and the directory goes offline (Options.OnOffline).
//
// Lock order: Compactor.mu, state.syncing, the journal, loader.mu, writer.mu.
type Log struct {
	state
	loader    loader
	writer    writer
	reader    reader
	syncer    syncer
	truncator truncator
	retention retention
	compactor Compactor
	trash     Trash
	closed    atomic.Bool
}

// SetConfig replaces the settings.
func (l *Log) SetConfig(c Config) {
	old := l.config.Swap(l.o.Configs.get(c))
	// Run retention immediately if the disk is full and the archive has grown. After an outage of
	// the object store, producers should not have to wait for the next periodic run of retention. A
	// restore waits for the space too.
	grown := c.Archive.Tiered && c.Archive.End > old.Archive.End
	d := l.dir()
	awaited := grown && (c.Archive.Restoring || d.space.Full())
	// Also run it immediately when a user shortens the retention to free disk space.
	shorter := isBelow(c.RetentionBytes, old.RetentionBytes) || isBelow(int64(c.RetentionAge), int64(old.RetentionAge))
	if (awaited || shorter && d.space.NearlyFull()) && d.retentionDue != nil {
		d.retentionDue(l)
	}
}

// isBelow compares two limits, each of which is negative for none.
func isBelow(a, b int64) bool { return a >= 0 && (b < 0 || a < b) }

// Config returns the current settings.
func (l *Log) Config() Config { return *l.config.Load() }

// Dir is the partition's directory.
func (l *Log) Dir() string { return l.path() }

// TopicPartition returns the log's partition.
func (l *Log) TopicPartition() files.TopicPartition {
	return files.TopicPartition{Topic: l.o.Topic, Partition: l.o.Partition}
}

// Start is the first offset that clients can read. Offsets below LocalStart must be read from the
// archive.
func (l *Log) Start() int64 { return l.start.Load() }

// End is one past the last offset.
func (l *Log) End() int64 { return l.end.Load() }

// SyncedEnd is the end offset of the records that would survive a power loss, because they are
// synced in the segments or in the journal.
func (l *Log) SyncedEnd() int64 { return l.durable.Load() }

// RecoveryPoint is the end of the records that are synced in the segments. After a crash the log is
// read from there on.
func (l *Log) RecoveryPoint() int64 { return l.synced.Load() }

// HighWatermark is one past the last offset that every in-sync replica has, as far as this replica
// knows.
func (l *Log) HighWatermark() int64 { return l.hw.Load() }

// SetHighWatermark raises the high watermark to hw, at most to the log end. Only a truncation lowers it.
func (l *Log) SetHighWatermark(hw int64) {
	hw = min(hw, l.end.Load())
	for {
		old := l.hw.Load()
		if hw <= old {
			return
		}
		if l.hw.CompareAndSwap(old, hw) {
			break
		}
	}
	l.txns.Load().AdvanceHighWatermark(hw)
}

// StableOffset is the last stable offset: the first one that is not decided yet, because it lies at or above the high
// watermark or belongs to a transaction whose marker is missing or not replicated. Readers at read_committed stop here.
func (l *Log) StableOffset() int64 { return l.stableOffset() }

// OldestUnsynced returns the time of the oldest unsynced append, or zero if there is none.
func (l *Log) OldestUnsynced() time.Time {
	at := l.syncer.progress.oldest.Load()
	if at == 0 {
		at = l.writer.unsyncedSince.Load()
	}
	if at == 0 {
		return time.Time{}
	}
	return time.Unix(0, at)
}

// Size is the bytes of all segments.
func (l *Log) Size() int64 { return l.segments.bytes.Load() }

// ShutdownState returns the value for Options.AtShutdown. It is valid after a successful Close.
func (l *Log) ShutdownState() ShutdownState {
	return ShutdownState{
		Start: l.start.Load(), End: l.end.Load(), HighWatermark: l.hw.Load(), Stable: l.txns.Load().FirstUnstableOffset(),
		Epoch: l.LastEpoch(), Size: l.segments.bytes.Load(),
	}
}

// CheckpointOffsets holds the values of an open log that its log directory may write to the
// checkpoint files.
type CheckpointOffsets struct {
	RecoveryPoint, HighWatermark, Start, Cleaned int64
	GapsTracked                                  bool // see Options.GapsTracked
}

// CheckpointOffsets returns the offsets to record now. During a truncation they do not exceed the
// new end.
func (l *Log) CheckpointOffsets() CheckpointOffsets {
	// Read the limit before the offsets: a truncation removes the limit only after it has lowered
	// them.
	limit := l.truncator.maxCheckpoint.Load()
	return CheckpointOffsets{
		RecoveryPoint: min(limit, l.RecoveryPoint()),
		HighWatermark: min(limit, l.HighWatermark(), l.End()),
		Start:         min(limit, l.Start(), l.SyncedEnd()), // recovery ignores a log start offset beyond the log end
		Cleaned:       min(limit, l.cleaned.Load()),
		GapsTracked:   l.gaps.tracked.Load(),
	}
}

// SegmentInfo describes one segment.
type SegmentInfo struct {
	Base         int64
	End          int64 // base offset of the next segment, or the log end offset
	Size         int64 // bytes
	MaxTimestamp int64 // ms, -1 when there is none or it cannot be read
}

// Segments lists the segments in offset order; nil when the log cannot be read.
func (l *Log) Segments() []SegmentInfo {
	if l.Load() != nil {
		return nil
	}
	segs := l.segments.all()
	infos := make([]SegmentInfo, len(segs))
	for i, s := range segs {
		infos[i] = SegmentInfo{Base: s.base, End: l.End(), Size: s.size.Load(), MaxTimestamp: -1}
		if i+1 < len(segs) {
			infos[i].End = segs[i+1].base
		}
		if t, _, err := s.maxTime(); err == nil {
			infos[i].MaxTimestamp = t
		}
	}
	return infos
}

// Producers lists the producers that the log has state for, ordered by id.
func (l *Log) Producers() []producer.Info {
	if l.Load() != nil {
		return nil
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	return l.writer.mu.producers.DescribeProducers()
}

// ProducerCount is the number of producers in memory. It does not load the log.
func (l *Log) ProducerCount() int {
	if !l.segments.loaded() || l.Err() != nil {
		return 0
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	return l.writer.mu.producers.Len()
}

// noLimit is an offset above all others. As ReadOptions.Before it reads to the end of the log.
const noLimit = math.MaxInt64
