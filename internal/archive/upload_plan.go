package archive

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// MaxCompactionDelay is how long failing uploads may hold back the compaction of a log.
const MaxCompactionDelay = 6 * time.Hour

// maxSmallDataObjects is the most pieces below the full size that one upload adds. With the catalog
// and a pause of 5 minutes, a slow partition thus takes at most 1,440 PUT requests a day, from
// which docs/tiering.md derives its highest cost.
const maxSmallDataObjects = 4

var errDiverged = errors.New("the local log has diverged from the records in the object store")

var errMissingRecords = errors.New("cannot upload the partition again: the upload would replace records that are in the " +
	"object store but were lost from the local log; run `kctl doctor` and apply the fix for the records-lost finding")

// SegmentSpan is the part of one local segment that is not uploaded to the object store yet.
type SegmentSpan struct {
	Start, End      int64
	Bytes           int64
	TimestampMillis int64 // the time from which retention counts the segment's age
	Closed          bool  // the span ends where its segment ends, and the segment has been rolled
	// WrittenMillis is the time from which the segment's grace period is measured; see package grace.
	WrittenMillis int64
}

// UploadPolicy holds the topic settings and the broker's limits that govern uploads.
type UploadPolicy struct {
	config.TopicArchive
	Retention       config.Retention
	DataObjectBytes int64
	MaxWait         time.Duration // how long records may wait for upload if they are too few to fill an object
	// MinInterval is the least time between two periodic uploads, unless a full piece waits.
	MinInterval time.Duration
	// EraseWithin is how long new backups may still have what compaction has removed; 0: for ever.
	EraseWithin time.Duration
}

// LeaderState is what a partition's leader knows when it decides what to upload to the object store.
//
// The decisions are functions of this struct and the time, so a new leader needs nothing from its
// predecessor but the committed Pointer. Only records that are committed and synced are uploaded: a
// log that was truncated below the archive's end would go on with other records at the same
// offsets. Uploads wait for a full piece where they can, because a store charges for each request.
// Whatever else makes an upload due, such as old timestamps, small segments or a rising log start,
// waits for MinInterval. So a partition's requests are bounded by time and by bytes.
//
// Normally an upload appends to the archive. A compacted log is uploaded again from its start if
// compaction has passed the archive's end, if the archive has grown to more than twice the log's
// size, or if the archive must lose what compaction has removed (mustErase).
type LeaderState struct {
	UploadPolicy
	Pointer metadata.ArchivePointer

	Start, LocalStart int64
	End               int64         // the end of the records that are committed and synced
	Bytes             int64         // the size of all local segments
	Pending           []SegmentSpan // the records to upload: the offsets from FirstUnarchived() to End
	// CompactedUpTo is how far compaction has got: below this offset it may have removed records in favour
	// of later ones.
	CompactedUpTo int64
	// ArchiveHasRemoved says that the log has all its records on this disk, and that compaction has changed
	// some that the archive has.
	ArchiveHasRemoved bool
	// CatalogOutdated says that the log is tiered and was once compacted, and that its catalog is older than
	// the topic's settings. Replicas keep their segments until there is a new catalog, because the
	// old one may list erased records, which consumers would then read again.
	CatalogOutdated bool
	// Diverged says that the local log does not continue the archived records: it lacks their last
	// offset or leader epoch. A newly elected leader mends that, but not while tiering and backup
	// are turned off.
	Diverged bool
	// LossAccepted says that a repair of the log has accepted the loss of the records between the
	// archive's end and LocalStart. Uploads then continue at LocalStart.
	LossAccepted bool
	// MissingRecords says that a repair has given up records that the archive may have, and that nobody has
	// dismissed the loss. The archive is then not replaced by the log.
	MissingRecords bool
	// Hold is set while a restore suspends retention for the partition. All records of a tiered
	// partition are then due at once, because the restore waits until they have left the disk.
	Hold     bool
	DiskFull bool

	PendingFor time.Duration // how long the leader has known of records that are not uploaded
	FailingFor time.Duration // how long uploads have been failing; 0 after a success
	// SinceUpload is the time since the last upload, and SinceReset the time since the archive's first
	// piece was uploaded. Each is the largest Duration if it is unknown.
	SinceUpload, SinceReset time.Duration

	UploadTimes UploadTimes
}

// UploadPlan is the next change of a partition's archive. The zero UploadPlan changes nothing.
type UploadPlan struct {
	// Clear drops the partition's archive, by committing an empty pointer to the metadata. That
	// needs no request to the object store.
	Clear bool
	// Write uploads records from offset From on, and commits a new catalog that begins at the log
	// start offset.
	Write bool
	// All records in [From, Due) are uploaded. Those in [Due, End) are uploaded only as far as they
	// fill whole pieces.
	From, Due, End int64
	// Reset starts the archive over: the new catalog keeps nothing of the previous one.
	Reset bool
	// FullLog uploads a compacted log from its start. Compaction pauses until the upload is
	// committed. The upload must be committed completely or not at all: a part would have records
	// whose tombstones compaction can still remove before they are uploaded.
	FullLog bool
}

// FirstUnarchived returns the offset at which the next upload continues the archive.
func (l *LeaderState) FirstUnarchived() int64 {
	if l.LossAccepted {
		return l.LocalStart
	}
	return max(l.Start, l.Pointer.End)
}

// UploadsEnabled reports whether the topic's records are uploaded. For a topic that is backed up they are,
// even with remote.log.copy.disable.
func (p *UploadPolicy) UploadsEnabled() bool { return p.Backup || p.Tiered && !p.CopyDisabled }

// PlanPeriodicUpload plans the partition's next periodic upload. An error says why nothing more can be
// uploaded.
func (l *LeaderState) PlanPeriodicUpload(now time.Time) (UploadPlan, error) {
	switch {
	case l.shouldDropArchive():
		return UploadPlan{Clear: true}, nil
	case l.Diverged:
		return UploadPlan{}, errDiverged
	case !l.Tiered && !l.Backup, l.End < l.FirstUnarchived(): // a new leader's high watermark may be behind
		return UploadPlan{}, nil
	case l.withinMinInterval() && (!l.UploadsEnabled() || SpanBytes(l.uploadableSpans(now)) < l.DataObjectBytes):
		return UploadPlan{}, nil
	case !l.UploadsEnabled():
		return l.planUpload(l.FirstUnarchived(), l.FirstUnarchived(), false)
	}
	due, end := l.due(now)
	return l.planUpload(due, end, !l.MissingRecords && l.Retention.Compact && l.Pointer.Bytes > 2*l.Bytes)
}

// withinMinInterval reports whether the last upload is too recent for another one that is not full. A full
// disk and a restore do not wait, nor do readers at the offsets that a repair has given up.
func (l *LeaderState) withinMinInterval() bool {
	return l.SinceUpload < l.MinInterval && !l.DiskFull && !l.Hold && !l.LossAccepted
}

// mustErase reports whether the log must be uploaded anew, so that the archive loses what
// compaction has removed. Everything was removed after the archive's first piece was uploaded. So
// counting from that upload keeps the deadline, and uploads the log at most once in each
// EraseWithin.
func (l *LeaderState) mustErase() bool { return l.ArchiveHasRemoved && l.MayErase() }

// MayErase reports whether it matters now if compaction has removed something.
func (l *LeaderState) MayErase() bool {
	return l.CatalogOutdated || !l.MissingRecords && !l.Tiered && l.EraseWithin > 0 && l.SinceReset >= l.EraseWithin
}

// SegmentsPerDataObject returns how many segments one piece may span. Pieces end with their segments
// where that costs little, so that retention deletes them as it would delete the segments.
func (l *LeaderState) SegmentsPerDataObject() int {
	return max(1, (len(l.Pending)+maxSmallDataObjects-1)/maxSmallDataObjects)
}

// PlanRepairUpload plans an upload that replaces lost pieces by new ones, and adds no records. A log that
// compaction may change is uploaded whole: a new piece could lack a tombstone whose record is still
// in an older piece.
func (l *LeaderState) PlanRepairUpload(lost []DataObject) (UploadPlan, error) {
	if l.Diverged {
		return UploadPlan{}, errDiverged
	}
	at := l.FirstUnarchived()
	replaces := slices.ContainsFunc(lost, func(p DataObject) bool { return l.ReplaceableFrom(p) < p.End })
	whole := replaces && l.Start >= l.LocalStart && (l.Retention.Compact || l.CompactedUpTo > l.Start)
	if l.CompactedUpTo > at && (whole || l.Retention.Compact) {
		return UploadPlan{}, errors.New("the log was compacted beyond the last uploaded offset, so the next upload will " +
			"replace all of the partition's data in the object store")
	}
	p, err := l.planUpload(at, at, whole)
	if replaces && err == nil && !p.Write {
		p = UploadPlan{Write: true, From: at, Due: at, End: at}
	}
	return p, err
}

// ReplaceableFrom returns the offset from which the local log can replace a lost piece, or p.End. A
// piece is replaced as a whole or not at all, because somebody may still bring its object back.
func (l *LeaderState) ReplaceableFrom(p DataObject) int64 {
	from := max(p.Start, l.Start)
	if from < l.LocalStart && !p.IsPlaceholder() {
		return p.End
	}
	return min(max(from, l.LocalStart), p.End)
}

// PlanBackupUpload plans an upload that ends exactly at cut, the offset at which a backup ends. If the log
// starts above that offset, the plan leaves the archive empty.
func (l *LeaderState) PlanBackupUpload(backupEnd int64) (UploadPlan, error) {
	end := max(backupEnd, l.Start)
	switch {
	case !l.Backup:
		return UploadPlan{}, errors.New("the topic is no longer backed up")
	case l.Diverged:
		return UploadPlan{}, errDiverged
	case l.Pointer.End > end:
		return UploadPlan{}, fmt.Errorf("the backup must end at offset %d to be consistent with other partitions, but "+
			"records up to offset %d were already uploaded", backupEnd, l.Pointer.End)
	case l.Retention.Compact && l.CompactedUpTo > end:
		return UploadPlan{}, fmt.Errorf("the backup must end at offset %d to be consistent with other partitions, but "+
			"the log was already compacted up to offset %d", backupEnd, l.CompactedUpTo)
	case l.End < backupEnd:
		return UploadPlan{}, fmt.Errorf("the log is committed and synced only up to offset %d, but the backup ends at offset %d",
			l.End, backupEnd)
	}
	return l.planUpload(end, end, false)
}

// shouldDropArchive reports whether to drop the partition's archive: it is no longer wanted, the
// log has diverged from it, or failing uploads hold back compaction. The archive is never dropped
// while it has the only copy of records that clients can read.
func (l *LeaderState) shouldDropArchive() bool {
	if !l.Pointer.Exists() || l.Start < l.LocalStart {
		return false
	}
	if l.MissingRecords && (l.Tiered || l.Backup) {
		return false
	}
	stuck := l.FailingFor >= MaxCompactionDelay || l.FailingFor > 0 && l.DiskFull
	return !l.Tiered && !l.Backup || l.Diverged || l.Retention.Compact && stuck
}

// planUpload returns the plan that uploads all records below the offset due, and full pieces up to
// the offset end. whole asks for an upload from the log's start.
func (l *LeaderState) planUpload(due, end int64, whole bool) (UploadPlan, error) {
	p := UploadPlan{From: l.FirstUnarchived(), Due: due, End: end, Reset: !l.Pointer.Exists() || l.Start > l.Pointer.End}
	if whole || l.mustErase() || l.Retention.Compact && (p.Reset || min(l.CompactedUpTo, l.End) > l.Pointer.End) {
		p = UploadPlan{From: l.Start, Due: end, End: end, Reset: true, FullLog: true}
		due = end
	}
	uploads := due > p.From
	trims := l.Pointer.Exists() && l.Start > l.Pointer.Start
	switch {
	case p.Reset && l.MissingRecords:
		return UploadPlan{}, errMissingRecords
	case p.From < l.LocalStart:
		return UploadPlan{}, fmt.Errorf("offsets %d to %d are neither in the object store nor on this broker",
			p.From, l.LocalStart-1)
	case !uploads && !trims && !l.LossAccepted && !l.CatalogOutdated:
		return UploadPlan{}, nil
	}
	p.Write = true
	return p, nil
}

// due returns two offsets. The records below the first must be uploaded now, and those below the
// second may be.
func (l *LeaderState) due(now time.Time) (due, end int64) {
	due, end = l.FirstUnarchived(), l.FirstUnarchived()
	for _, s := range l.uploadableSpans(now) {
		end = s.End
		// Local retention rolls and deletes an active segment only once it is archived, so an
		// expired segment is uploaded at once.
		asked := l.Tiered && l.LocalAge >= 0 && older(s.TimestampMillis, l.LocalAge, now)
		switch {
		case s.Closed || asked || l.Hold && l.Tiered || l.PendingFor >= l.MaxWait:
			due = s.End
		case s.Bytes >= l.DataObjectBytes:
			due = s.Start + 1 // makes the job upload one object, which will have the full size
		}
	}
	return due, end
}

// uploadableSpans returns the waiting spans whose upload remote.copy.lag.* does not delay
// (KIP-1241). Those settings do not apply to a topic that is backed up.
func (l *LeaderState) uploadableSpans(now time.Time) []SegmentSpan {
	if l.Backup || l.Hold || l.CopyLag == 0 && l.CopyLagBytes == 0 {
		return l.Pending
	}
	behind := SpanBytes(l.Pending)
	for i, s := range l.Pending {
		behind -= s.Bytes
		if !(l.CopyLag > 0 && older(s.TimestampMillis, l.CopyLag, now) || l.CopyLagBytes > 0 && behind >= l.CopyLagBytes) {
			return l.Pending[:i]
		}
	}
	return l.Pending
}

// SpanBytes returns the total size of the spans.
func SpanBytes(spans []SegmentSpan) (bytes int64) {
	for _, s := range spans {
		bytes += s.Bytes
	}
	return bytes
}

func older(millis int64, age time.Duration, now time.Time) bool {
	return now.UnixMilli()-millis > age.Milliseconds()
}
