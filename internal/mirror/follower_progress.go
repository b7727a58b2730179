package mirror

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// sourceEnds is what a follower has learned about the source's log, and when.
//
// It is used to compute the time lag: for how long the source may have had records that the local
// log is missing. Record timestamps are not sufficient for that, because producers choose them. The
// follower therefore records the source's end offset and the current time as a goal. Once the local
// log reaches the goal, it is known to be complete up to that time, and the source's new end offset
// becomes the next goal. This also works for a busy topic, whose mirror never quite reaches the
// source's end.
type sourceEnds struct {
	known       bool
	start, end  int64
	respondedAt time.Time
	// listedEnd is the source's end at listedAt, learned outside a fetch. It counts only for the lag.
	listedEnd int64
	listedAt  time.Time

	// completeAt is the latest time at which the source had nothing that is still missing here. It
	// moves to goalAt when the local log reaches the offset goal.
	completeAt time.Time
	goal       int64
	goalAt     time.Time
	newest     int64 // the largest copied timestamp in ms; 0 for none
}

// updateCompleteAt advances completeAt as far as the end of the local log allows.
func (s *sourceEnds) updateCompleteAt(logEnd int64) {
	switch {
	case !s.known:
	case logEnd >= s.end && s.respondedAt.After(s.completeAt):
		s.completeAt = s.respondedAt
	case logEnd >= s.goal && s.goalAt.After(s.completeAt):
		s.completeAt = s.goalAt
	}
}

// noteSourceOffsets notes the log start and the high watermark that the source has just reported.
func (f *Follower) noteSourceOffsets(now time.Time, start, end int64, log LogState) {
	s := &f.source
	s.updateCompleteAt(log.End)
	if now.Sub(s.respondedAt) >= inSyncWindow { // the response may have been in transit for all that time
		f.gaps.resumedAt = now
	}
	if !s.known || log.End >= s.goal {
		s.goal, s.goalAt = end, now
	}
	s.known, s.start, s.end, s.respondedAt = true, max(start, 0), end, now
	if log.Start == log.End {
		f.startWhileEmpty = max(f.startWhileEmpty, s.start)
	}
}

// RecordEmptyFetch records that the source responded to a fetch at the given time and omitted this
// partition. In a fetch session (KIP-227), that means that the partition has not changed.
func (f *Follower) RecordEmptyFetch(at time.Time) {
	if f.source.known && at.After(f.source.respondedAt) {
		f.source.respondedAt = at
	}
}

// RecordSourceEndOffset records the source's high watermark at the given time, which the caller has
// requested because it cannot fetch. An offset below the known one is ignored, because only a check
// can determine what it means.
func (f *Follower) RecordSourceEndOffset(at time.Time, end int64, log LogState) {
	s := &f.source
	if !s.known || end < s.end {
		return
	}
	s.listedEnd, s.listedAt = end, at
	if log.End >= end && at.After(s.completeAt) {
		s.completeAt = at
	}
}

// Behind reports whether the source is known to have records that the next fetch should bring.
func (f *Follower) Behind(log LogState) bool {
	if f.phase == copying { // the fetch may begin earlier, at fillers
		return f.source.end > max(log.End, f.checkedStart)
	}
	return f.phase != checking && f.source.end > f.NextRequest(log).From
}

// Progress describes how far one partition has been copied, according to its local leader.
type Progress struct {
	Topic     string
	Partition int32
	Epoch     metadata.LeaderEpoch // the local leader epoch

	Start, End, HighWatermark int64 // of the local log

	// Known is false until the source has responded to this leader. Until then, the fields from
	// here to BytesLeft are undefined.
	Known                  bool
	SourceStart, SourceEnd int64
	RespondedAt            time.Time
	LagRecords             int64         // in offsets, with markers and compacted records; -1: unknown
	Lag                    time.Duration // for how long the source may have had uncopied records; -1 unknown
	BytesLeft              int64         // an estimate; -1 unknown

	// Verified indicates that the local log is known to be a prefix of the source's log, in the
	// source's current leader epoch.
	Verified bool
	// KeysUnchecked indicates that the local log may have keys that the source has deleted; see
	// StaleKeyRisk.
	KeysUnchecked                    bool
	BytesCopied                      int64 // since this broker became the leader
	BytesPerSecond, RecordsPerSecond float64
	Missed                           int64 // offsets that the source deleted before they were copied

	// MissingOldest counts the source's offsets below the local log start that local retention
	// would keep. They are included in LagRecords, and can be fetched only by copying the partition
	// again.
	MissingOldest int64

	// Unexpired counts the offsets below PendingStart that the topic's retention would still keep.
	// Unassessed indicates that Unexpired has not been computed yet for the source's latest log
	// start offset.
	Unexpired  int64
	Unassessed bool
	// PendingStart is the source's log start if the local log start is lower and will follow it, and
	// else 0. PendingDue is the earliest time at which records below PendingStart are deleted here.
	PendingStart int64
	PendingDue   time.Time
	Problem      string // why the partition is not being copied; "" if all is well
}

// sourceSilenceTimeout is how long the source may fail to respond before a partition that was
// caught up stops reporting a lag of zero.
const sourceSilenceTimeout = 15 * time.Second

// Progress returns the offsets of the local log and the source, and the lag between them.
func (f *Follower) Progress(now time.Time, log LogState) Progress {
	s := &f.source
	s.updateCompleteAt(log.End)
	p := Progress{
		Start: log.Start, End: log.End, HighWatermark: log.HighWatermark, Known: s.known, Lag: -1, BytesLeft: -1,
		Verified: f.IsLogVerified() && !f.NeedsOldestRecordsCheck(log), KeysUnchecked: f.NeedsKeyComparison(),
	}
	unverified := log.Corrupt || f.NeedsHoleCheck(log) || f.phase == comparing && f.filledFrom < log.End
	p.Verified = p.Verified && !unverified
	if !s.known {
		return p
	}
	p.SourceStart, p.SourceEnd, p.RespondedAt = s.start, s.end, s.respondedAt
	if s.listedAt.After(s.respondedAt) {
		p.SourceEnd, p.RespondedAt = s.listedEnd, s.listedAt
	}
	p.LagRecords = max(0, p.SourceEnd-max(log.HighWatermark, s.start))
	if !s.completeAt.IsZero() {
		p.Lag = now.Sub(s.completeAt)
	}
	switch age := now.Sub(time.UnixMilli(s.newest)); {
	case log.End >= p.SourceEnd || p.LagRecords == 0:
		if now.Sub(p.RespondedAt) < sourceSilenceTimeout {
			p.Lag = 0
		}
	case s.newest > 0 && age > 0 && (p.Lag < 0 || age < p.Lag):
		p.Lag = age
	}
	if p.MissingOldest = f.missingOldest(); p.MissingOldest > 0 {
		p.LagRecords, p.Lag = p.LagRecords+p.MissingOldest, -1
	} else if f.oldestUnverified(log) {
		p.LagRecords, p.Lag = -1, -1
	}
	if unverified {
		p.LagRecords, p.Lag = -1, -1
	}
	return p
}

// meterWindow is the period over which a RateMeter computes its rates.
const meterWindow = 5 * time.Second

// RateMeter measures how many bytes and records a partition copies per second. It averages over the
// current window of time and the one before it.
type RateMeter struct {
	total, current, previous amount
	since, before            time.Time // when the current and the previous window began
}

type amount struct{ bytes, records int64 }

// Add counts the bytes and records of one append.
func (m *RateMeter) Add(now time.Time, bytes, records int64) {
	m.rotate(now)
	for _, a := range []*amount{&m.total, &m.current} {
		a.bytes, a.records = a.bytes+bytes, a.records+records
	}
}

// rotate begins a new window if the current one is over.
func (m *RateMeter) rotate(now time.Time) {
	switch age := now.Sub(m.since); {
	case m.since.IsZero(), m.current == amount{} && age >= meterWindow:
		m.previous, m.before, m.since = amount{}, now, now
	case age >= meterWindow:
		m.previous, m.current, m.before, m.since = m.current, amount{}, m.since, now
	}
}

// FillRates fills in the rates of p. It estimates the bytes that are left to copy from the average
// size of the records copied so far.
func (m *RateMeter) FillRates(now time.Time, p *Progress) {
	m.rotate(now)
	seconds := max(now.Sub(m.before).Seconds(), 1)
	p.BytesCopied = m.total.bytes
	p.BytesPerSecond = float64(m.current.bytes+m.previous.bytes) / seconds
	p.RecordsPerSecond = float64(m.current.records+m.previous.records) / seconds
	switch {
	case p.LagRecords < 0:
	case p.Known && p.LagRecords == 0:
		p.BytesLeft = 0
	case p.Known && m.total.records > 0:
		p.BytesLeft = int64(float64(p.LagRecords) * float64(m.total.bytes) / float64(m.total.records))
	}
}
