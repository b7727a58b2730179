package mirror

import "time"

// sourceEnds is what a follower has learned about the source's log.
type sourceEnds struct {
	known      bool
	start, end int64
	answeredAt time.Time

	// completeAt is the last moment up to which everything that the source had is copied. It moves
	// to goalAt when the log reaches goal, so it also advances in a copy that is always a little
	// behind.
	completeAt time.Time
	goal       int64
	goalAt     time.Time
	newest     int64 // the largest copied timestamp in ms; 0 for none
}

func (s *sourceEnds) updateCompleteAt(logEnd int64) {
	switch {
	case !s.known:
	case logEnd >= s.end:
		s.completeAt = s.answeredAt
	case logEnd >= s.goal && s.goalAt.After(s.completeAt):
		s.completeAt = s.goalAt
	}
}

func (f *Follower) observe(now time.Time, start, end int64, log LogState) {
	s := &f.source
	s.updateCompleteAt(log.End)
	if !s.known || log.End >= s.goal {
		s.goal, s.goalAt = end, now
	}
	s.known, s.start, s.end, s.answeredAt = true, max(start, 0), end, now
	if log.Start == log.End {
		f.startWhileEmpty = max(f.startWhileEmpty, s.start)
	}
}

// Unchanged says that the source answered a fetch at that time and left this partition out, because
// it had no news about it (KIP-227).
func (f *Follower) Unchanged(at time.Time) {
	if f.source.known && at.After(f.source.answeredAt) {
		f.source.answeredAt = at
	}
}

// Behind reports whether the source is known to have records that the next fetch should bring.
func (f *Follower) Behind(log LogState) bool {
	return f.phase != checking && f.source.end > f.Next(log).From
}

// Progress is how far one partition is copied, as its leader knows it.
type Progress struct {
	Topic     string
	Partition int32

	Start, End, HighWatermark int64 // of the local log

	// Known is false until the source has answered this leader. The fields up to BytesLeft are then
	// unknown, not 0.
	Known                  bool
	SourceStart, SourceEnd int64
	AnsweredAt             time.Time
	LagRecords             int64         // offsets, so markers and compacted records count
	Lag                    time.Duration // for how long the source may have had uncopied records; -1 unknown
	BytesLeft              int64         // an estimate; -1 unknown

	// Verified says that the log is a prefix of the source's in its current epoch.
	Verified                         bool
	BytesCopied                      int64 // by this leader
	BytesPerSecond, RecordsPerSecond float64
	Missed                           int64 // offsets that the source deleted before they were copied

	// PendingStart is the source's log start while the local one is lower and will follow, or 0.
	// The first of those records are deleted at PendingDue.
	PendingStart int64
	PendingDue   time.Time
	Problem      string // why copying does not go on, if it should
}

// silentAfter is how old the source's last answer may be for a complete copy to have no lag.
const silentAfter = 15 * time.Second

// Progress returns the offsets and the lag.
func (f *Follower) Progress(now time.Time, log LogState) Progress {
	s := &f.source
	s.updateCompleteAt(log.End)
	p := Progress{
		Start: log.Start, End: log.End, HighWatermark: log.HighWatermark, Known: s.known, Lag: -1, BytesLeft: -1,
		Verified: f.Verified(),
	}
	if !s.known {
		return p
	}
	p.SourceStart, p.SourceEnd, p.AnsweredAt = s.start, s.end, s.answeredAt
	p.LagRecords = max(0, s.end-max(log.HighWatermark, s.start))
	if !s.completeAt.IsZero() {
		p.Lag = now.Sub(s.completeAt)
	}
	switch age := now.Sub(time.UnixMilli(s.newest)); {
	case log.End >= s.end || p.LagRecords == 0:
		if now.Sub(s.answeredAt) < silentAfter {
			p.Lag = 0
		}
	case s.newest > 0 && age > 0 && (p.Lag < 0 || age < p.Lag):
		p.Lag = age
	}
	return p
}

// meterWindow is the time over which a Meter takes its rates.
const meterWindow = 5 * time.Second

// Meter measures the rate of a copy, over the current window and the one before it.
type Meter struct {
	total, current, previous amount
	since, before            time.Time // the starts of the two windows
}

type amount struct{ bytes, records int64 }

// Add counts an append.
func (m *Meter) Add(now time.Time, bytes, records int64) {
	m.rotate(now)
	for _, a := range []*amount{&m.total, &m.current} {
		a.bytes, a.records = a.bytes+bytes, a.records+records
	}
}

func (m *Meter) rotate(now time.Time) {
	switch age := now.Sub(m.since); {
	case m.since.IsZero(), m.current == amount{} && age >= meterWindow:
		m.previous, m.before, m.since = amount{}, now, now
	case age >= meterWindow:
		m.previous, m.current, m.before, m.since = m.current, amount{}, m.since, now
	}
}

// Describe sets the rates of p, and estimates the bytes left from the size of the records so far.
func (m *Meter) Describe(now time.Time, p *Progress) {
	m.rotate(now)
	seconds := max(now.Sub(m.before).Seconds(), 1)
	p.BytesCopied = m.total.bytes
	p.BytesPerSecond = float64(m.current.bytes+m.previous.bytes) / seconds
	p.RecordsPerSecond = float64(m.current.records+m.previous.records) / seconds
	switch {
	case p.Known && p.LagRecords == 0:
		p.BytesLeft = 0
	case p.Known && m.total.records > 0:
		p.BytesLeft = int64(float64(p.LagRecords) * float64(m.total.bytes) / float64(m.total.records))
	}
}
