package archive

import "time"

// A tiered partition is its pieces, followed by the spans that are not archived yet. Retention goes
// through these, so each offset counts once, however many copies it has. It only raises the log
// start, as DeleteRecords does. The next catalog then lacks the pieces below it, and the sweep
// deletes them.

// MayExpire reports whether Expire would raise the start. It needs no catalog.
func (l *Leader) MayExpire(now time.Time) bool {
	if l.Pointer.Bytes == 0 {
		return l.Expire(now, nil) > l.Start
	}
	first := Span{Bytes: l.Pointer.OldestBytes, Millis: l.Pointer.OldestMillis}
	return l.expires() && l.expired(now, first, l.Pointer.Bytes+SpanBytes(l.Waiting)-first.Bytes)
}

// Expire returns the log start that retention.ms and retention.bytes call for. pieces are those of
// the pointer's catalog.
func (l *Leader) Expire(now time.Time, pieces []Piece) (start int64) {
	if !l.expires() {
		return l.Start
	}
	var all []Span
	for _, p := range pieces {
		if p.End > l.Start {
			all = append(all, Span{End: p.End, Bytes: p.Bytes, Millis: p.AgeMillis()})
		}
	}
	all = append(all, l.Waiting...)
	start, rest := l.Start, SpanBytes(all)
	for _, s := range all {
		if rest -= s.Bytes; !l.expired(now, s, rest) {
			break
		}
		start = s.End
	}
	return start
}

// expires is false for a topic that is only backed up: its log applies retention by itself.
func (l *Leader) expires() bool {
	return l.Tiered && l.Retention.Delete && !l.Hold && !l.Diverged && l.End >= l.Pointer.End
}

// expired has the rules for local segments. rest is the bytes after s: retention.bytes leaves at
// least its own size, and never deletes the newest records.
func (l *Leader) expired(now time.Time, s Span, rest int64) bool {
	r := l.Retention
	return r.Bytes >= 0 && rest >= max(1, r.Bytes) || r.Age >= 0 && older(s.Millis, r.Age, now)
}
