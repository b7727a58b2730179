package commitlog

import (
	"sync/atomic"
	"time"
)

// DiskSpace tracks the free space of a log directory's disk, and decides which writes may use it.
// The logs of the directory share it. The zero value is a disk of unknown size that has free space.
//
// Producers are rejected when only the reserve (karst.disk.reserve) is left. The reserve is for the
// writes that let a cluster recover from that state. Each writePurpose may use more of it than the
// previous one. The remainder, which none of them may use, is for the metadata log, for checkpoints
// and for deletions.
//
// Querying the file system at each append would be too slow, so between two measurements each write
// is subtracted from the free bytes.
type DiskSpace struct {
	total, free, reserve atomic.Int64
	recent               atomic.Int64 // approximate bytes written during the last runningOutLeadTime
	compacting           atomic.Int64 // bytes that running compactions may still write
	reserveReached       atomic.Bool  // producers have reached the reserve
	exhausted            atomic.Bool
}

// writePurpose classifies a write, and thereby determines how much of the disk reserve it may use.
type writePurpose uint8

const (
	forProducer   writePurpose = iota // records of a client, a mirror or a restore
	forFollower                       // records that a leader has accepted; disks never fill at the same moment
	forOpenTxn                        // likewise, while a transaction marker has to follow them
	forBroker                         // markers, and the state of groups
	forCompaction                     // it frees more than it writes, so it may run when groups no longer can
)

const (
	unlimitedSpace = 1 << 62
	// maxProtectedBytes bounds the part of the reserve that no append may use.
	maxProtectedBytes = 512 << 20
	// maxNearlyFullMargin bounds the free space above the reserve at which a disk counts as nearly
	// full or as running out of space.
	maxNearlyFullMargin = 4 << 30
	// runningOutLeadTime is how long before producers would be rejected a disk counts as running
	// out of space.
	runningOutLeadTime = 10 * time.Second
)

// minFree returns the bytes that a write with purpose p must leave free.
func (s *DiskSpace) minFree(p writePurpose) int64 {
	reserve := s.reserve.Load()
	last := min(reserve/4, s.total.Load()/64, maxProtectedBytes)
	return [...]int64{
		forProducer: reserve, forFollower: reserve / 3 * 2, forOpenTxn: 2 * last, forBroker: last,
		forCompaction: last / 2,
	}[p]
}

func (s *DiskSpace) available(p writePurpose) int64 {
	if s.total.Load() == 0 {
		return unlimitedSpace
	}
	return s.free.Load() - s.minFree(p)
}

// admits reports whether n bytes may be appended.
func (s *DiskSpace) admits(p writePurpose, n int) bool {
	return !s.Full() || p != forProducer && !s.exhausted.Load() && s.available(p) >= int64(n)
}

// SetMeasurement stores a measurement. total is 0 if the file system reports no size.
func (s *DiskSpace) SetMeasurement(total, free, reserve int64) {
	s.free.Store(free)
	s.reserve.Store(reserve)
	s.total.Store(total)
	s.reserveReached.Store(s.BytesLeftForProducers() < 0)
	s.exhausted.Store(false)
}

// RecordWrite counts n written bytes.
func (s *DiskSpace) RecordWrite(n int) {
	s.free.Add(-int64(n))
	s.recent.Add(int64(n))
	if !s.reserveReached.Load() && s.available(forProducer) < 0 {
		s.reserveReached.Store(true)
	}
}

// DecayWriteRate reduces the weight of earlier writes in the estimate of the current write rate,
// because the duration d has passed.
func (s *DiskSpace) DecayWriteRate(d time.Duration) {
	s.recent.Add(-int64(float64(s.recent.Load()) * min(1, d.Seconds()/runningOutLeadTime.Seconds())))
}

// SetExhausted records whether the file system rejects writes regardless of the free space that it
// reports, as under a quota. No append is attempted then, until the next measurement.
func (s *DiskSpace) SetExhausted(is bool) { s.exhausted.Store(is) }

// Full reports whether writes from producers are rejected.
func (s *DiskSpace) Full() bool { return s.reserveReached.Load() || s.exhausted.Load() }

// BytesLeftForProducers returns the bytes that producers may still write. A negative result is the
// number of bytes that must be freed first. Producers resume only slightly above the reserve, to
// avoid flapping.
func (s *DiskSpace) BytesLeftForProducers() int64 {
	room := s.available(forProducer)
	if s.Full() {
		room -= max(min(s.reserve.Load()/20, 64<<20), min(s.total.Load()/400, 1<<20))
	}
	return room
}

// NearlyFull reports whether the disk is full or close to it. Files that no reader can reach any
// more are then unlinked without file.delete.delay.ms, and a shortened retention is applied
// immediately.
func (s *DiskSpace) NearlyFull() bool {
	return s.Full() || s.BytesLeftForProducers() < min(s.total.Load()/8, maxNearlyFullMargin)
}

// RunningOut reports whether the disk is running out of space: producers are being rejected, or
// soon will be at their current rate. Only then do retention and compaction run ahead of their
// intervals. The settings would allow that at any time, but the consumer of a backfill or of a
// change stream needs the time between two runs, and a disk can stay nearly full for years.
func (s *DiskSpace) RunningOut() bool {
	return s.Full() || s.available(forProducer) < min(s.recent.Load(), s.total.Load()/32, maxNearlyFullMargin)
}

// remeasure reads the free space from the file system again, because the running count does not
// include freed bytes.
func (d *partitionDir) remeasure() {
	if d.space.total.Load() > 0 {
		if _, free, err := d.fs.Space(d.path); err == nil {
			d.space.free.Store(free)
		}
	}
}

// compactionSpace returns the bytes that compaction may write.
func (d *partitionDir) compactionSpace() int64 {
	d.remeasure()
	return d.space.available(forCompaction) - d.space.compacting.Load()
}

const (
	// segmentsPerDisk makes a segment an eighth of the default reserve, so that compaction can
	// rewrite one on a full disk.
	segmentsPerDisk = 160
	minSegmentBytes = 256 << 10
)

// segmentBytes returns the size at which a log's segments are rolled. Space is freed only in whole
// segments, so they must be small relative to the disk. They are smaller still in a small log,
// because there may be many such logs. They are also small relative to retention.bytes, unless the
// log grows much faster than retention runs. A segment.bytes other than the default is respected
// unless it is too large for the disk.
func (c *Config) segmentBytes(diskBytes, logBytes int64) int64 {
	size, isDefault := int64(c.SegmentBytes), c.SegmentBytes == defaultSegmentBytes
	if most := diskBytes / segmentsPerDisk; most > 0 && (isDefault || most < size) {
		size = min(size, max(min(most, logBytes/4), most/16, minSegmentBytes))
	}
	if isDefault && c.Delete && c.RetentionBytes >= 0 {
		size = min(size, max(c.RetentionBytes/4, logBytes/16, 1<<20))
	}
	return size
}

func (s *state) segmentBytes() int64 {
	return s.config.Load().segmentBytes(s.dir().space.total.Load(), s.segments.bytes.Load())
}
