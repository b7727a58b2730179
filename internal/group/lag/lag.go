// Package lag decides what a group has yet to read of a partition.
//
// The difference of two offsets does not tell: between them may lie transaction markers, aborted
// records, gaps from compaction, and records that were deleted. So Position.Scan finds the next
// record that the group would be given, and every figure and verdict follows from that. A leader
// gives it the batches of its log, and kctl those that it fetches from any Kafka-compatible broker.
//
// No broker knows the isolation level of a group. Aborted records never count, because nobody has
// to process them. The records of an open transaction do count.
//
// Records that a share group's settings make wait are unread, so the group has not caught up. But
// they are not due, and only what is due has a time lag or raises an alarm.
package lag

import "github.com/karstlog/karst/protocol/kctlmsg"

// Unknown stands for an offset, a time or a figure that is not known.
const Unknown = -1

// Position is where a group stands in a partition.
type Position struct {
	Committed  int64      // Unknown: none, so the group counts from Start
	Start, End int64      // the log start and the high watermark, read after Committed
	Done       int64      // records after Committed that a share group has finished out of order
	Next       NextRecord // leaves out the Retries of a share group
	Queue      ShareQueue
}

// NextRecord is the result of the search for a group's next record.
type NextRecord struct {
	// Offset is that of the record, if it was Found. In any case, the group gets nothing below it.
	Offset              int64
	Found               bool
	Timestamp, Producer int64 // of the record; Unknown if it has none, or was not Found
}

// At returns a position whose search for the next record has not begun. Until then, every offset
// counts as a record.
func At(committed, start, end int64) Position {
	return Position{
		Committed: committed, Start: start, End: end,
		Next: NextRecord{Offset: max(committed, start), Timestamp: Unknown, Producer: Unknown},
	}
}

// BeyondLogEnd reports whether the log ends below the committed offset, as after it has lost records.
// The group may then have read any part of the log, so its lag is Unknown.
func (p Position) BeyondLogEnd() bool { return p.Committed > p.End }

// OffsetLag is the lag as Kafka's tools show it: the difference of two offsets.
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

// Unread counts the offsets from the next record on, and the retries. It is 0 if the group would be
// given nothing.
func (p Position) Unread() int64 {
	return min(p.OffsetLag(), max(0, p.End-p.Next.Offset)+p.Queue.Retries)
}

// Waiting counts the Unread records that are not due.
func (p Position) Waiting() int64 {
	return max(0, min(p.Unread(), p.Queue.Paused+p.Queue.Delayed+p.Queue.AwaitingDLQ))
}

// NextIsDue reports whether there is a next record, and no delay holds it back.
func (p Position) NextIsDue() bool { return p.Next.Offset < p.End-p.Queue.Delayed }

// Lost counts the offsets that were deleted before the group read them. Most clients commit the
// offset after their last record, which is that of its transaction's marker. So a single deleted
// offset is no loss. What a share group's leader counts is in GivenUp instead.
func (p Position) Lost() int64 {
	if p.Queue.Counting || p.Queue.Counted != nil {
		return 0
	}
	if lost := p.Start - p.Committed; p.Committed >= 0 && lost > 1 {
		return lost
	}
	return 0
}

// Behind counts the records that the group has not had, unread or lost. At 0 it has caught up.
func (p Position) Behind() int64 { return min(p.OffsetLag(), p.Unread()+p.Lost()) }

// TimeLagMs is the time lag: for how long a record has been due, or 0 if none is. Without waits, that
// is the age of the next record.
func (p Position) TimeLagMs(nowMs int64) int64 {
	switch unread := p.Unread(); {
	case unread == 0 || unread == Unknown:
		return unread
	case !p.NextIsDue():
		return p.Queue.OverdueMs
	case p.Next.Timestamp < 0:
		return Unknown
	}
	return max(p.Queue.OverdueMs, nowMs-p.Next.Timestamp-p.Queue.DelayMs) // a producer's clock may be ahead
}

// CountsInTimeLag reports whether a partition's TimeLagMs is part of its group's time lag in metrics and
// totals. A consumer that starts at the end of a partition commits no offset there until it gets a
// record, so the diagnosis ignores the age in every partition without an offset (see AddTo). Metrics
// and totals do so if the group is evidently consuming the topic. Otherwise nothing would alert on a
// consumer that fails before its first commit.
func CountsInTimeLag(hasOffset bool, members, offsetsInTopic int) bool {
	return hasOffset || members == 0 || offsetsInTopic == 0
}

// AddTo counts the position in a group's progress, from which its diagnosis is made. filling says
// that the records below the committed offset are known to be on their way into the log.
func (p Position) AddTo(t *kctlmsg.TopicProgress, partition int32, nowMs int64, filling bool) {
	p.addQueueTo(&t.Queue, partition, nowMs)
	switch unread := p.Unread() - p.Waiting(); {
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
		t.Lag, t.Lost, t.TimeLagMs = t.Lag+unread, t.Lost+p.Lost(), max(t.TimeLagMs, p.TimeLagMs(nowMs))
	}
}

// Total combines the figures of several partitions. If some are Unknown, the result of the others
// still counts as a lower bound, unless it is 0, which would read as "caught up".
type Total struct {
	sum, most      int64
	known, unknown bool
}

// Add takes the figure of one partition.
func (t *Total) Add(value int64) {
	if value < 0 {
		t.unknown = true
	} else {
		t.sum, t.most, t.known = t.sum+value, max(t.most, value), true
	}
}

// Sum is the sum of the figures, or Unknown.
func (t Total) Sum() int64 { return t.unlessUnknown(t.sum) }

// Max is the largest figure, or Unknown.
func (t Total) Max() int64 { return t.unlessUnknown(t.most) }

// Partial reports whether a figure was Unknown.
func (t Total) Partial() bool { return t.unknown }

func (t Total) unlessUnknown(n int64) int64 {
	if !t.known || t.unknown && n == 0 {
		return Unknown
	}
	return n
}
