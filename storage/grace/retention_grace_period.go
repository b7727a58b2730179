// Package grace defines the grace period of time-based retention: no record is deleted for its age
// within min(retention.ms, 1 day) of being written. The local log and tiered storage both apply it.
//
// retention.ms is measured from record timestamps, which producers choose. Without a grace period,
// a backfill or a producer that sends seconds instead of milliseconds would lose acknowledged
// records at the next retention check. Measuring the whole retention period from the write would
// be simpler, but a rebuilt replica or a migrated topic would then keep up to twice the data.
package grace

import "time"

const (
	maxPeriod = 24 * time.Hour
	// maxSkew is how far a write time may be ahead of the retention clock and still be trusted.
	maxSkew = time.Minute
)

// RetentionGracePeriod returns the grace period for a non-negative retention.ms.
func RetentionGracePeriod(retention time.Duration) time.Duration { return min(retention, maxPeriod) }

// PeriodHasEnded reports whether the grace period of records that were written at writtenMillis is
// over.
func PeriodHasEnded(writtenMillis int64, retention time.Duration, now time.Time) bool {
	return now.UnixMilli()-writtenMillis >= RetentionGracePeriod(retention).Milliseconds()
}

// WriteTimeBound caps write times that are in the future because a clock was wrong when they were
// stored. Trusting such a time could suspend retention for years, and ignoring it would cancel the
// grace period. WriteTimeBound instead remembers a time at which the records already existed. One
// value serves a whole log, so that the grace periods of its segments run concurrently. It is not
// persisted, because losing it only restarts the grace period.
//
// The zero value is ready for use.
type WriteTimeBound struct {
	end, millis int64 // the offsets below end existed at the time millis
}

// CappedWriteTime returns the time from which to measure the grace period of the records below the
// offset end. storedMillis is their stored write time, and committed is the log's high watermark.
func (b *WriteTimeBound) CappedWriteTime(storedMillis, end, committed int64, now time.Time) int64 {
	if storedMillis <= now.Add(maxSkew).UnixMilli() {
		return storedMillis
	}
	if end > b.end || b.millis > now.UnixMilli() {
		*b = WriteTimeBound{end: committed, millis: now.UnixMilli()}
	}
	return b.millis
}
