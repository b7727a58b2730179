package archive

import (
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

// GiveUpAfter is how long failing uploads may hold back the compaction of a log.
const GiveUpAfter = 6 * time.Hour

var errDiverged = errors.New("the log does not continue the archive")

// Span is the part of one local segment that is not archived yet.
type Span struct {
	Start, End int64
	Bytes      int64
	Millis     int64 // the time from which retention counts the segment's age
	Closed     bool  // it reaches the end of a closed segment
}

// Policy is a topic's settings, and the broker's limits.
type Policy struct {
	config.TopicArchive
	Retention  config.Retention
	PieceBytes int64
	MaxWait    time.Duration // the longest that records wait for a full piece
}

// Leader is what a partition's leader knows when it decides about its archive.
type Leader struct {
	Policy
	Pointer metadata.Pointer

	Start, LocalStart int64
	End               int64  // of the records that are committed and synced
	Bytes             int64  // of all local segments
	Waiting           []Span // from Unarchived to End
	// Reach is the offset below which compaction may have removed records in favour of later ones.
	Reach int64
	// Diverged says that the log does not continue the archive. A leader checks that when it is
	// elected, but not while tiering and backup are off.
	Diverged bool
	// GaveUp says that a repair has accepted the loss of the records between the archive's end and
	// LocalStart. The archive then goes on after them.
	GaveUp bool
	// Hold is set while a restore keeps retention from deleting anything.
	Hold     bool
	DiskFull bool

	Waited  time.Duration // since the leader first saw records that still wait
	Failing time.Duration // since the first of an unbroken row of failures; 0 after a success
}

// Plan is the next change of a partition's archive. The zero Plan changes nothing.
type Plan struct {
	// Clear commits the zero pointer. It needs no store.
	Clear bool
	// Write uploads the pieces from From on, and commits a catalog that begins at the log start.
	Write bool
	// All records below Due are uploaded, and from there up to End those that fill a piece.
	From, Due, End int64
	// Anew drops the previous catalog, because the log does not continue it.
	Anew bool
	// Whole is an upload of a compacted log. Compaction pauses until it is committed, and no part of
	// it may be: a part would have records whose tombstones compaction can still remove.
	Whole bool
}

// Unarchived is the first offset that an upload has to look at.
func (l *Leader) Unarchived() int64 {
	if l.GaveUp {
		return l.LocalStart
	}
	return max(l.Start, l.Pointer.End)
}

// Copies reports whether records are uploaded. A backup overrides remote.log.copy.disable.
func (p *Policy) Copies() bool { return p.Backup || p.Tiered && !p.CopyDisabled }

// Decide plans the periodic work. Its error says why the archive cannot go on.
func (l *Leader) Decide(now time.Time) (Plan, error) {
	switch {
	case l.shouldClear():
		return Plan{Clear: true}, nil
	case l.Diverged:
		return Plan{}, errDiverged
	case !l.Tiered && !l.Backup, l.End < l.Unarchived(): // a new leader's high watermark may be behind
		return Plan{}, nil
	case !l.Copies():
		return l.plan(l.Unarchived(), l.Unarchived(), false)
	}
	due, end := l.due(now)
	return l.plan(due, end, l.Retention.Compact && l.Pointer.Bytes > 2*l.Bytes)
}

// DecideCut plans an upload that ends exactly at a backup's cut. If the log starts above the cut,
// the archive is left empty.
func (l *Leader) DecideCut(cut int64) (Plan, error) {
	end := max(cut, l.Start)
	switch {
	case !l.Backup:
		return Plan{}, errors.New("the topic is no longer backed up")
	case l.Diverged:
		return Plan{}, errDiverged
	case l.Pointer.End > end:
		return Plan{}, fmt.Errorf("the archive ends at offset %d, beyond the cut at %d", l.Pointer.End, cut)
	case l.Retention.Compact && l.Reach > end:
		return Plan{}, fmt.Errorf("compaction has reached offset %d, beyond the cut at %d", l.Reach, cut)
	case l.End < cut:
		return Plan{}, fmt.Errorf("the log is committed and synced to offset %d, below the cut at %d", l.End, cut)
	}
	return l.plan(end, end, false)
}

// shouldClear never gives up the only copy of records that clients can see.
func (l *Leader) shouldClear() bool {
	if !l.Pointer.Exists() || l.Start < l.LocalStart {
		return false
	}
	stuck := l.Failing >= GiveUpAfter || l.Failing > 0 && l.DiskFull
	return !l.Tiered && !l.Backup || l.Diverged || l.Retention.Compact && stuck
}

// plan uploads all records below due, and full pieces up to end.
func (l *Leader) plan(due, end int64, bloated bool) (Plan, error) {
	p := Plan{From: l.Unarchived(), Due: due, End: end, Anew: !l.Pointer.Exists() || l.Start > l.Pointer.End}
	if l.Retention.Compact && (p.Anew || bloated || min(l.Reach, l.End) > l.Pointer.End) {
		p = Plan{From: l.Start, Due: end, End: end, Anew: true, Whole: true}
		due = end
	}
	uploads := due > p.From
	trims := l.Pointer.Exists() && l.Start > l.Pointer.Start
	switch {
	case p.From < l.LocalStart:
		return Plan{}, fmt.Errorf("offsets %d to %d are neither in the archive nor on this broker", p.From, l.LocalStart-1)
	case !uploads && !trims && !l.GaveUp:
		return Plan{}, nil
	}
	p.Write = true
	return p, nil
}

// due returns the offset below which records must be uploaded now, and the end of those that may
// be.
func (l *Leader) due(now time.Time) (due, end int64) {
	due, end = l.Unarchived(), l.Unarchived()
	for _, s := range l.eligible(now) {
		end = s.End
		// An active segment is rolled and deleted only once it is archived.
		asked := l.Tiered && l.LocalAge >= 0 && older(s.Millis, l.LocalAge, now)
		switch {
		case s.Closed || asked || l.Waited >= l.MaxWait:
			due = s.End
		case s.Bytes >= l.PieceBytes:
			due = s.Start + 1 // at least one piece, which is full
		}
	}
	return due, end
}

// eligible returns the spans that remote.copy.lag.* does not delay (KIP-1241). A backup is not
// delayed.
func (l *Leader) eligible(now time.Time) []Span {
	if l.Backup || l.CopyLag == 0 && l.CopyLagBytes == 0 {
		return l.Waiting
	}
	behind := SpanBytes(l.Waiting)
	for i, s := range l.Waiting {
		behind -= s.Bytes
		if !(l.CopyLag > 0 && older(s.Millis, l.CopyLag, now) || l.CopyLagBytes > 0 && behind >= l.CopyLagBytes) {
			return l.Waiting[:i]
		}
	}
	return l.Waiting
}

// SpanBytes adds up spans.
func SpanBytes(spans []Span) (bytes int64) {
	for _, s := range spans {
		bytes += s.Bytes
	}
	return bytes
}

func older(millis int64, age time.Duration, now time.Time) bool {
	return now.UnixMilli()-millis > age.Milliseconds()
}
