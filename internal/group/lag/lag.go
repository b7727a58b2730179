// Package lag computes a group's consumer lag in a partition, and detects stalled groups.
//
// The difference between two offsets is not enough, because the range between them may contain
// transaction markers, aborted records, gaps left by compaction, and deleted records. So
// Position.ScanForNextRecord finds the next record that the group would receive, and every value
// and diagnosis is derived from that. A partition's leader passes it the batches of its log, and
// kctl passes the batches that it fetches from any Kafka-compatible broker.
//
// A broker does not know the isolation level of a group. Aborted records never count, because no
// consumer has to process them. The records of an open transaction do count.
//
// Records that wait for a share group's retry backoff or delivery delay are unread, so the group
// has not caught up. But they are not due yet, and only records that are due have a time lag or
// raise an alert.
package lag

import "github.com/karstlog/karst/protocol/kctlmsg"

// Unknown represents an offset, a time or a count that is not known.
const Unknown = -1

// Position is a group's position in a partition, relative to the log.
type Position struct {
	Committed  int64      // Unknown: none, so the group counts from Start
	Start, End int64      // the log start and the high watermark, read after Committed
	Done       int64      // records after Committed that a share group has finished out of order
	Next       NextRecord // excludes the Retries of a share group
	Queue      ShareQueue
}

// NextRecord is the result of the search for a group's next record.
type NextRecord struct {
	// Offset is the record's offset if Found is true. In any case, the group receives no record
	// below it.
	Offset              int64
	Found               bool
	Timestamp, Producer int64 // the record's values; Unknown if absent, or if no record was Found
}

// NewPosition returns a position whose search for the next record has not begun. Until then, every
// offset counts as a record.
func NewPosition(committed, start, end int64) Position {
	return Position{
		Committed: committed, Start: start, End: end,
		Next: NextRecord{Offset: max(committed, start), Timestamp: Unknown, Producer: Unknown},
	}
}

// BeyondLogEnd reports whether the committed offset is above the end of the log, as after the log
// has lost records. The group may then have read any part of the log, so its lag is Unknown.
func (p Position) BeyondLogEnd() bool { return p.Committed > p.End }

// OffsetLag returns the lag as Kafka's tools show it: the difference between two offsets.
func (p Position) OffsetLag() int64 {
	from := p.Committed
	if from < 0 {
		from = p.Start
	}
	if from < 0 || p.BeyondLogEnd() {
		return Unknown
	}
	return max(0, p.End-from-p.Done)
}

// UnreadCount counts the offsets from the next record on, plus the records that are being retried.
// It is 0 if the group would receive nothing.
func (p Position) UnreadCount() int64 {
	return min(p.OffsetLag(), max(0, p.End-p.Next.Offset)+p.Queue.Retries)
}

// DelayedCount counts the unread records that are not due.
func (p Position) DelayedCount() int64 {
	return max(0, min(p.UnreadCount(), p.Queue.Paused+p.Queue.Delayed+p.Queue.AwaitingDLQ))
}

// IsNextRecordDue reports whether there is a next record, and no delay holds it back.
func (p Position) IsNextRecordDue() bool { return p.Next.Offset < p.End-p.Queue.Delayed }

// MissedCount counts the offsets that were deleted before the group read them. Most clients commit
// the offset after their last record, which is the offset of its transaction's marker. So a single
// deleted offset does not count as a loss. If a share group's leader counts the losses, they are in
// DiscardedRecords instead.
func (p Position) MissedCount() int64 {
	if p.Queue.Counting || p.Queue.Counted != nil {
		return 0
	}
	if lost := p.Start - p.Committed; p.Committed >= 0 && lost > 1 {
		return lost
	}
	return 0
}

// UnreadOrMissedCount counts the records that the group has not received, whether unread or lost.
// At 0 the group has caught up.
func (p Position) UnreadOrMissedCount() int64 {
	return min(p.OffsetLag(), p.UnreadCount()+p.MissedCount())
}

// TimeLagMs returns the time lag: how long the oldest record has been due, or 0 if none is due.
// Without a retry backoff or a delivery delay, that is the age of the next record.
func (p Position) TimeLagMs(nowMs int64) int64 {
	switch unread := p.UnreadCount(); {
	case unread == 0 || unread == Unknown:
		return unread
	case !p.IsNextRecordDue():
		return p.Queue.OverdueMs
	case p.Next.Timestamp < 0:
		return Unknown
	}
	return max(p.Queue.OverdueMs, nowMs-p.Next.Timestamp-p.Queue.DelayMs) // a producer's clock may be ahead
}

// CountsInTimeLag reports whether a partition's TimeLagMs is part of its group's time lag in metrics and
// totals. A consumer that starts at the end of a partition commits no offset there until it gets a
// record, so the diagnosis ignores the age in every partition without an offset (see
// AddToProgress). Metrics and totals do so if the group is evidently consuming the topic. Otherwise
// nothing would alert on a consumer that fails before its first commit.
func CountsInTimeLag(hasOffset bool, members, offsetsInTopic int) bool {
	return hasOffset || members == 0 || offsetsInTopic == 0
}

// AddToProgress adds the position to a group's progress, on which its diagnosis is based. filling
// indicates that the records below the committed offset are known to be on their way into the log.
func (p Position) AddToProgress(t *kctlmsg.TopicProgress, partition int32, nowMs int64, filling bool) {
	p.addQueueTo(&t.Queue, partition, nowMs)
	switch unread := p.UnreadCount() - p.DelayedCount(); {
	case p.BeyondLogEnd():
		t.Ahead++
		if !filling {
			t.Beyond = append(t.Beyond, partition)
		}
	case unread == Unknown:
		t.Unmeasured++
	case p.Committed < 0:
		t.Lag, t.Uncommitted = t.Lag+unread, t.Uncommitted+unread
	default:
		t.Lag, t.Lost, t.TimeLagMs = t.Lag+unread, t.Lost+p.MissedCount(), max(t.TimeLagMs, p.TimeLagMs(nowMs))
	}
}

// Aggregate aggregates the values of several partitions. If some are Unknown, the result of the
// others is still returned as a lower bound, unless it is 0, which would look like "caught up".
type Aggregate struct {
	sum, most      int64
	known, unknown bool
}

// Add adds the value of one partition.
func (t *Aggregate) Add(value int64) {
	if value < 0 {
		t.unknown = true
	} else {
		t.sum, t.most, t.known = t.sum+value, max(t.most, value), true
	}
}

// Sum returns the sum of the values, or Unknown.
func (t Aggregate) Sum() int64 { return t.unlessUnknown(t.sum) }

// Max returns the largest value, or Unknown.
func (t Aggregate) Max() int64 { return t.unlessUnknown(t.most) }

// HasUnknownValues reports whether a value was Unknown.
func (t Aggregate) HasUnknownValues() bool { return t.unknown }

func (t Aggregate) unlessUnknown(n int64) int64 {
	if !t.known || t.unknown && n == 0 {
		return Unknown
	}
	return n
}
