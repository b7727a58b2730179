package archive

import (
	"time"

	"github.com/karstlog/karst/storage/grace"
)

// This file applies retention.ms and retention.bytes to tiered partitions. The local log cannot do
// that alone, because most records are only in the object store, and some are in both places.
// Retention therefore walks the archived data objects and then the local records that are not
// archived yet, and counts each offset once.
//
// Retention deletes no object. It only raises the log start offset, as DeleteRecords does. The next
// catalog omits the data objects below that offset, and garbage collection deletes them once no
// backup needs them.
//
// A data object's grace period (see package grace) is measured from its upload, which is never
// earlier than the write of its records.

// UploadTimes caches what RetentionStartOffset has learned about the upload times in a partition's
// catalog. The caller passes it on to the next UploadPlanner. Losing it costs one read of the
// catalog.
type UploadTimes struct {
	// oldestMillis is the start of the oldest data object's grace period, or 0. The archive pointer
	// does not contain it, so without this field IsRetentionDue would request the catalog at every
	// check during that period.
	oldestMillis int64
	bound        grace.WriteTimeBound
}

// IsRetentionDue reports whether it is time to call RetentionStartOffset, which would raise the log
// start offset. Unlike RetentionStartOffset, it does not need the partition's catalog from the
// object store.
func (l *UploadPlanner) IsRetentionDue(now time.Time) bool {
	if l.withinMinInterval() {
		return false
	}
	if l.Pointer.Bytes == 0 {
		return l.RetentionStartOffset(now, nil) > l.Start
	}
	first := SegmentSpan{Bytes: l.Pointer.OldestBytes, TimestampMillis: l.Pointer.OldestMillis}
	if known := l.UploadTimes.oldestMillis; known <= now.UnixMilli() {
		first.WrittenMillis = known
	}
	return l.appliesRetention() && l.expired(now, first, l.Pointer.Bytes+TotalSpanBytes(l.Pending)-first.Bytes)
}

// RetentionStartOffset returns the log start offset that retention.ms and retention.bytes require.
// dataObjects are those of the partition's current catalog. It updates UploadTimes.
func (l *UploadPlanner) RetentionStartOffset(now time.Time, dataObjects []DataObject) (start int64) {
	if !l.appliesRetention() {
		return l.Start
	}
	var all []SegmentSpan
	for _, p := range dataObjects {
		if p.End > l.Start {
			all = append(all, SegmentSpan{End: p.End, Bytes: p.Bytes, TimestampMillis: p.RetentionBaseMillis(), WrittenMillis: p.UploadedMillis})
		}
	}
	uploaded := len(all)
	all = append(all, l.Pending...)
	start, rest := l.Start, TotalSpanBytes(all)
	for i, s := range all {
		if i < uploaded {
			t := &l.UploadTimes
			s.WrittenMillis = t.bound.CappedWriteTime(s.WrittenMillis, s.End, l.Pointer.End, now)
			t.oldestMillis = s.WrittenMillis
		}
		if rest -= s.Bytes; !l.expired(now, s, rest) {
			break
		}
		start = s.End
	}
	return start
}

// appliesRetention reports whether RetentionStartOffset applies retention to the partition. It does
// not for a topic that is backed up but not tiered, because there the local log applies retention.
func (l *UploadPlanner) appliesRetention() bool {
	return l.Tiered && l.Retention.Delete && !l.Hold && !l.Diverged && l.End >= l.Pointer.End
}

// expired reports whether retention deletes s, by the same rules as for local segments. rest is the
// number of bytes in the log after s. Retention by size keeps at least retention.bytes bytes, and
// never deletes the newest records.
func (l *UploadPlanner) expired(now time.Time, s SegmentSpan, rest int64) bool {
	r := l.Retention
	return r.Bytes >= 0 && rest >= max(1, r.Bytes) ||
		r.Age >= 0 && older(s.TimestampMillis, r.Age, now) && grace.PeriodHasEnded(s.WrittenMillis, r.Age, now)
}
