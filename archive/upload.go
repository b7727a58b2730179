package archive

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

// GiveUpAfter is how long failing uploads may hold back the compaction of a log.
const GiveUpAfter = 6 * time.Hour

// smallPieces is the most pieces below the full size that one upload adds. With the catalog
// and a pause of 5 minutes, a slow partition thus takes at most 1,440 PUT requests a day, from
// which docs/tiering.md derives its highest cost.
const smallPieces = 4

var errDiverged = errors.New("the local log has diverged from the records in the object store")

var errLacks = errors.New("cannot upload the partition again: the upload would replace records that are in the " +
	"object store but were lost from the local log; run `kctl doctor` and apply the fix for the records-lost finding")

// Span is the part of one local segment that is not uploaded to the object store yet.
type Span struct {
	Start, End int64
	Bytes      int64
	Millis     int64 // the time from which retention counts the segment's age
	Closed     bool  // the span ends where its segment ends, and the segment has been rolled
	// WrittenMillis is the time from which the segment's grace period is measured; see package grace.
	WrittenMillis int64
}

// Policy holds the topic settings and the broker's limits that govern uploads.
type Policy struct {
	config.TopicArchive
	Retention  config.Retention
	PieceBytes int64
	MaxWait    time.Duration // how long records may wait for upload if they are too few to fill an object
	// MinPause is the least time between two periodic uploads, unless a full piece waits.
	MinPause time.Duration
	// EraseWithin is how long new backups may still have what compaction has removed; 0: for ever.
	EraseWithin time.Duration
}

// Leader is what a partition's leader knows when it decides what to upload to the object store.
//
// The decisions are functions of this struct and the time, so a new leader needs nothing from its
// predecessor but the committed Pointer. Only records that are committed and synced are uploaded: a
// log that was truncated below the archive's end would go on with other records at the same
// offsets. Uploads wait for a full piece where they can, because a store charges for each request.
// Whatever else makes an upload due, such as old timestamps, small segments or a rising log start,
// waits for MinPause. So a partition's requests are bounded by time and by bytes.
//
// Normally an upload appends to the archive. A compacted log is uploaded again from its start if
// compaction has passed the archive's end, if the archive has grown to more than twice the log's
// size, or if the archive must lose what compaction has removed (mustErase).
type Leader struct {
	Policy
	Pointer metadata.Pointer

	Start, LocalStart int64
	End               int64  // the end of the records that are committed and synced
	Bytes             int64  // the size of all local segments
	Waiting           []Span // the records to upload: the offsets from Unarchived() to End
	// Reach is how far compaction has got: below this offset it may have removed records in favour
	// of later ones.
	Reach int64
	// Removed says that the log has all its records on this disk, and that compaction has changed
	// some that the archive has.
	Removed bool
	// Predates says that the log is tiered and was once compacted, and that its catalog is older than
	// the topic's settings. Replicas keep their segments until there is a new catalog, because the
	// old one may list erased records, which consumers would then read again.
	Predates bool
	// Diverged says that the local log does not continue the archived records: it lacks their last
	// offset or leader epoch. A newly elected leader mends that, but not while tiering and backup
	// are turned off.
	Diverged bool
	// GaveUp says that a repair of the log has accepted the loss of the records between the
	// archive's end and LocalStart. Uploads then continue at LocalStart.
	GaveUp bool
	// Lacks says that a repair has given up records that the archive may have, and that nobody has
	// dismissed the loss. The archive is then not replaced by the log.
	Lacks bool
	// Hold is set while a restore suspends retention for the partition. All records of a tiered
	// partition are then due at once, because the restore waits until they have left the disk.
	Hold     bool
	DiskFull bool

	Waited  time.Duration // how long the leader has known of records that are not uploaded
	Failing time.Duration // how long uploads have been failing; 0 after a success
	// Rested is the time since the last upload, and SinceAnew the time since the archive's first
	// piece was uploaded. Each is the largest Duration if it is unknown.
	Rested, SinceAnew time.Duration

	UploadTimes UploadTimes
}

// Plan is the next change of a partition's archive. The zero Plan changes nothing.
type Plan struct {
	// Clear drops the partition's archive, by committing an empty pointer to the metadata. That
	// needs no request to the object store.
	Clear bool
	// Write uploads records from offset From on, and commits a new catalog that begins at the log
	// start offset.
	Write bool
	// All records in [From, Due) are uploaded. Those in [Due, End) are uploaded only as far as they
	// fill whole pieces.
	From, Due, End int64
	// Anew starts the archive over: the new catalog keeps nothing of the previous one.
	Anew bool
	// Whole uploads a compacted log from its start. Compaction pauses until the upload is
	// committed. The upload must be committed completely or not at all: a part would have records
	// whose tombstones compaction can still remove before they are uploaded.
	Whole bool
}

// Unarchived returns the offset at which the next upload continues the archive.
func (l *Leader) Unarchived() int64 {
	if l.GaveUp {
		return l.LocalStart
	}
	return max(l.Start, l.Pointer.End)
}

// Copies reports whether the topic's records are uploaded. For a topic that is backed up they are,
// even with remote.log.copy.disable.
func (p *Policy) Copies() bool { return p.Backup || p.Tiered && !p.CopyDisabled }

// Decide plans the partition's next periodic upload. An error says why nothing more can be
// uploaded.
func (l *Leader) Decide(now time.Time) (Plan, error) {
	switch {
	case l.shouldDropArchive():
		return Plan{Clear: true}, nil
	case l.Diverged:
		return Plan{}, errDiverged
	case !l.Tiered && !l.Backup, l.End < l.Unarchived(): // a new leader's high watermark may be behind
		return Plan{}, nil
	case l.resting() && (!l.Copies() || SpanBytes(l.uploadableSpans(now)) < l.PieceBytes):
		return Plan{}, nil
	case !l.Copies():
		return l.planUpload(l.Unarchived(), l.Unarchived(), false)
	}
	due, end := l.due(now)
	return l.planUpload(due, end, !l.Lacks && l.Retention.Compact && l.Pointer.Bytes > 2*l.Bytes)
}

// resting reports whether the last upload is too recent for another one that is not full. A full
// disk and a restore do not wait, nor do readers at the offsets that a repair has given up.
func (l *Leader) resting() bool { return l.Rested < l.MinPause && !l.DiskFull && !l.Hold && !l.GaveUp }

// mustErase reports whether the log must be uploaded anew, so that the archive loses what
// compaction has removed. Everything was removed after the archive's first piece was uploaded. So
// counting from that upload keeps the deadline, and uploads the log at most once in each
// EraseWithin.
func (l *Leader) mustErase() bool { return l.Removed && l.MayErase() }

// MayErase reports whether it matters now if compaction has removed something.
func (l *Leader) MayErase() bool {
	return l.Predates || !l.Lacks && !l.Tiered && l.EraseWithin > 0 && l.SinceAnew >= l.EraseWithin
}

// SegmentsPerPiece returns how many segments one piece may span. Pieces end with their segments
// where that costs little, so that retention deletes them as it would delete the segments.
func (l *Leader) SegmentsPerPiece() int { return max(1, (len(l.Waiting)+smallPieces-1)/smallPieces) }

// DecideMend plans an upload that replaces lost pieces by new ones, and adds no records. A log that
// compaction may change is uploaded whole: a new piece could lack a tombstone whose record is still
// in an older piece.
func (l *Leader) DecideMend(lost []Piece) (Plan, error) {
	if l.Diverged {
		return Plan{}, errDiverged
	}
	at := l.Unarchived()
	replaces := slices.ContainsFunc(lost, func(p Piece) bool { return l.Replaceable(p) < p.End })
	whole := replaces && l.Start >= l.LocalStart && (l.Retention.Compact || l.Reach > l.Start)
	if l.Reach > at && (whole || l.Retention.Compact) {
		return Plan{}, errors.New("the log was compacted beyond the last uploaded offset, so the next upload will " +
			"replace all of the partition's data in the object store")
	}
	p, err := l.planUpload(at, at, whole)
	if replaces && err == nil && !p.Write {
		p = Plan{Write: true, From: at, Due: at, End: at}
	}
	return p, err
}

// Replaceable returns the offset from which the local log can replace a lost piece, or p.End. A
// piece is replaced as a whole or not at all, because somebody may still bring its object back.
func (l *Leader) Replaceable(p Piece) int64 {
	from := max(p.Start, l.Start)
	if from < l.LocalStart && !p.StandsIn() {
		return p.End
	}
	return min(max(from, l.LocalStart), p.End)
}

// DecideCut plans an upload that ends exactly at cut, the offset at which a backup ends. If the log
// starts above that offset, the plan leaves the archive empty.
func (l *Leader) DecideCut(cut int64) (Plan, error) {
	end := max(cut, l.Start)
	switch {
	case !l.Backup:
		return Plan{}, errors.New("the topic is no longer backed up")
	case l.Diverged:
		return Plan{}, errDiverged
	case l.Pointer.End > end:
		return Plan{}, fmt.Errorf("the backup must end at offset %d to be consistent with other partitions, but "+
			"records up to offset %d were already uploaded", cut, l.Pointer.End)
	case l.Retention.Compact && l.Reach > end:
		return Plan{}, fmt.Errorf("the backup must end at offset %d to be consistent with other partitions, but "+
			"the log was already compacted up to offset %d", cut, l.Reach)
	case l.End < cut:
		return Plan{}, fmt.Errorf("the log is committed and synced only up to offset %d, but the backup ends at offset %d",
			l.End, cut)
	}
	return l.planUpload(end, end, false)
}

// shouldDropArchive reports whether to drop the partition's archive: it is no longer wanted, the
// log has diverged from it, or failing uploads hold back compaction. The archive is never dropped
// while it has the only copy of records that clients can read.
func (l *Leader) shouldDropArchive() bool {
	if !l.Pointer.Exists() || l.Start < l.LocalStart {
		return false
	}
	if l.Lacks && (l.Tiered || l.Backup) {
		return false
	}
	stuck := l.Failing >= GiveUpAfter || l.Failing > 0 && l.DiskFull
	return !l.Tiered && !l.Backup || l.Diverged || l.Retention.Compact && stuck
}

// planUpload returns the plan that uploads all records below the offset due, and full pieces up to
// the offset end. whole asks for an upload from the log's start.
func (l *Leader) planUpload(due, end int64, whole bool) (Plan, error) {
	p := Plan{From: l.Unarchived(), Due: due, End: end, Anew: !l.Pointer.Exists() || l.Start > l.Pointer.End}
	if whole || l.mustErase() || l.Retention.Compact && (p.Anew || min(l.Reach, l.End) > l.Pointer.End) {
		p = Plan{From: l.Start, Due: end, End: end, Anew: true, Whole: true}
		due = end
	}
	uploads := due > p.From
	trims := l.Pointer.Exists() && l.Start > l.Pointer.Start
	switch {
	case p.Anew && l.Lacks:
		return Plan{}, errLacks
	case p.From < l.LocalStart:
		return Plan{}, fmt.Errorf("offsets %d to %d are neither in the object store nor on this broker",
			p.From, l.LocalStart-1)
	case !uploads && !trims && !l.GaveUp && !l.Predates:
		return Plan{}, nil
	}
	p.Write = true
	return p, nil
}

// due returns two offsets. The records below the first must be uploaded now, and those below the
// second may be.
func (l *Leader) due(now time.Time) (due, end int64) {
	due, end = l.Unarchived(), l.Unarchived()
	for _, s := range l.uploadableSpans(now) {
		end = s.End
		// Local retention rolls and deletes an active segment only once it is archived, so an
		// expired segment is uploaded at once.
		asked := l.Tiered && l.LocalAge >= 0 && older(s.Millis, l.LocalAge, now)
		switch {
		case s.Closed || asked || l.Hold && l.Tiered || l.Waited >= l.MaxWait:
			due = s.End
		case s.Bytes >= l.PieceBytes:
			due = s.Start + 1 // makes the job upload one object, which will have the full size
		}
	}
	return due, end
}

// uploadableSpans returns the waiting spans whose upload remote.copy.lag.* does not delay
// (KIP-1241). Those settings do not apply to a topic that is backed up.
func (l *Leader) uploadableSpans(now time.Time) []Span {
	if l.Backup || l.Hold || l.CopyLag == 0 && l.CopyLagBytes == 0 {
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

// SpanBytes returns the total size of the spans.
func SpanBytes(spans []Span) (bytes int64) {
	for _, s := range spans {
		bytes += s.Bytes
	}
	return bytes
}

func older(millis int64, age time.Duration, now time.Time) bool {
	return now.UnixMilli()-millis > age.Milliseconds()
}
