package mirror

import (
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// Two logs with the same retention rarely start at the same offset, because each deletes whole
// segments of its own. A difference between the log start offsets is therefore normal. It matters
// only if the records in between are still within the retention: then either one log has been
// trimmed, or the other has lost records.

// Retention is how much of a log a topic's settings keep. A negative value is no limit.
type Retention struct {
	Age   time.Duration
	Bytes int64
}

// RetainsSince returns the timestamp from which the retention keeps every record of the log. ok is
// false if the log is so large that retention.bytes may delete newer records too.
func (r Retention) RetainsSince(now time.Time, log LogState) (millis int64, ok bool) {
	if r.Age >= 0 {
		millis = max(0, now.Add(-r.Age).UnixMilli())
	}
	return millis, r.Bytes < 0 || log.Bytes < r.Bytes
}

// CountUnexpired counts the offsets of the log below start that the retention would still keep.
// firstSince returns the log's first offset with at least the given timestamp, or its end.
func (r Retention) CountUnexpired(now time.Time, log LogState, start int64, firstSince func(millis int64) int64) int64 {
	if start = min(start, log.End); start <= log.Start {
		return 0
	}
	since, ok := r.RetainsSince(now, log)
	// Retention by size leaves at least retention.bytes. Half of that allows for uneven records.
	left := float64(log.Bytes) * float64(log.End-start) / float64(log.End-log.Start)
	if !ok && start < log.End && left >= float64(r.Bytes)/2 {
		return 0
	}
	return max(0, start-firstSince(since))
}

// SourceRetention returns the retention that the source applies to an adopted topic, if the topic
// has kept a longer retention of its own, which is passed as local.
func SourceRetention(t *metadata.MirrorTopic, local Retention) (_ Retention, differs bool) {
	source := local
	for _, s := range t.Adopted.Declined {
		switch limit := canonicalLimit(s.Name, s.Value); {
		case s.Name == retentionMs && limit < math.MaxInt64/int64(time.Millisecond):
			source.Age = time.Duration(limit) * time.Millisecond
		case s.Name == retentionBytes && limit < math.MaxInt64:
			source.Bytes = limit
		}
	}
	return source, source != local
}
