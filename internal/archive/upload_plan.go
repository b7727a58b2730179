package archive

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// MaxCompactionDelay is how long failing uploads may block the compaction of a log.
const MaxCompactionDelay = 6 * time.Hour

// maxSmallDataObjects is the maximum number of data objects below the full size that one upload
// adds. Together with the catalog, and with an interval of 5 minutes, a low-traffic partition thus
// takes at most 1,440 PUT requests a day. docs/tiering.md derives its worst-case cost from that.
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
	MaxWait         time.Duration // how long records too few to fill an object may wait for upload
	// MinInterval is the minimum time between two periodic uploads, unless the pending records fill
	// a data object.
	MinInterval time.Duration
	// EraseWithin is how long new backups may still contain records that compaction has removed. 0
	// means no limit.
	EraseWithin time.Duration
}

// UploadPlanner is the input from which a partition's leader decides what to upload to the object
// store.
//
// The decisions are functions of this struct and the time, so a new leader needs nothing from its
// predecessor except the committed Pointer. Only records that are committed and synced are
// uploaded, because a log that was truncated below the archive's end would continue with different
// records at the same offsets.
//
// Where possible, an upload waits until it can fill a data object, because stores charge per
// request. Any other trigger, such as old timestamps, small segments or a rising log start offset,
// waits for MinInterval. A partition's requests are thus bounded by time and by bytes.
//
// Normally an upload appends to the archive. A compacted log is uploaded again from its start if
// compaction has passed the archive's end, if the archive has grown to more than twice the log's
// size, or if records that compaction has removed must be erased from the archive (mustErase).
type UploadPlanner struct {
	UploadPolicy
	Pointer metadata.ArchivePointer

	Start, LocalStart int64
	End               int64         // the end of the records that are committed and synced
	Bytes             int64         // the size of all local segments
	Pending           []SegmentSpan // the records to upload: the offsets from FirstUnarchivedOffset() to End
	// CompactedUpTo is the offset below which compaction may have removed records in favour of
	// later ones.
	CompactedUpTo int64
	// ArchiveHasRemoved indicates that the archive still has records that compaction has removed
	// from the log. It is set only if all records of the log are on this disk.
	ArchiveHasRemoved bool
	// CatalogOutdated indicates that the log is tiered and was once compacted, and that its catalog
	// is older than the topic's settings. Replicas keep their segments until there is a new
	// catalog, because the old one may list erased records, which consumers would then read again.
	CatalogOutdated bool
	// Diverged indicates that the local log does not continue the archived records: it does not
	// have their last offset or leader epoch. A newly elected leader repairs that, but not while
	// tiering and backup are turned off.
	Diverged bool
	// LossAccepted indicates that a repair of the log has accepted the loss of the records between
	// the archive's end and LocalStart. Uploads then continue at LocalStart.
	LossAccepted bool
	// MissingRecords indicates that a repair has discarded records that the archive may still have,
	// and that nobody has dismissed the loss. The archive is then not replaced with the log.
	MissingRecords bool
	// Hold is set while a restore suspends retention for the partition. All records of a tiered
	// partition are then due for upload immediately, because the restore waits until they have been
	// removed from the disk.
	Hold     bool
	DiskFull bool

	PendingFor time.Duration // how long the leader has known of records that are not uploaded
	FailingFor time.Duration // how long uploads have been failing; 0 after a success
	// SinceUpload is the time since the last upload, and SinceReset the time since the archive's
	// first data object was uploaded. Each is the largest Duration if it is unknown.
	SinceUpload, SinceReset time.Duration

	UploadTimes UploadTimes
}

// UploadPlan describes the next change to a partition's archive. The zero value changes nothing.
type UploadPlan struct {
	// Clear drops the partition's archive, by committing an empty pointer to the metadata. That
	// needs no request to the object store.
	Clear bool
	// Write uploads records from offset From on, and commits a new catalog that begins at the log
	// start offset.
	Write bool
	// All records in [From, Due) are uploaded. Those in [Due, End) are uploaded only as far as they
	// fill whole data objects.
	From, Due, End int64
	// Reset starts the archive over: the new catalog keeps nothing of the previous one.
	Reset bool
	// FullLog uploads a compacted log from its start. Compaction is paused until the upload is
	// committed. The upload must be committed completely or not at all: a partial one would have
	// records whose tombstones compaction can still remove before they are uploaded.
	FullLog bool
}

// FirstUnarchivedOffset returns the offset at which the next upload continues the archive.
func (l *UploadPlanner) FirstUnarchivedOffset() int64 {
	if l.LossAccepted {
		return l.LocalStart
	}
	return max(l.Start, l.Pointer.End)
}

// UploadsEnabled reports whether the topic's records are uploaded. The records of a backed-up topic
// always are, even with remote.log.copy.disable.
func (p *UploadPolicy) UploadsEnabled() bool { return p.Backup || p.Tiered && !p.CopyDisabled }

// PlanPeriodicUpload plans the partition's next periodic upload. An error explains why nothing more
// can be uploaded.
func (l *UploadPlanner) PlanPeriodicUpload(now time.Time) (UploadPlan, error) {
	switch {
	case l.shouldDropArchive():
		return UploadPlan{Clear: true}, nil
	case l.Diverged:
		return UploadPlan{}, errDiverged
	case !l.Tiered && !l.Backup, l.End < l.FirstUnarchivedOffset(): // a new leader's high watermark may be behind
		return UploadPlan{}, nil
	case l.withinMinInterval() && (!l.UploadsEnabled() || TotalSpanBytes(l.uploadableSpans(now)) < l.DataObjectBytes):
		return UploadPlan{}, nil
	case !l.UploadsEnabled():
		return l.planUpload(l.FirstUnarchivedOffset(), l.FirstUnarchivedOffset(), false)
	}
	due, end := l.due(now)
	return l.planUpload(due, end, !l.MissingRecords && l.Retention.Compact && l.Pointer.Bytes > 2*l.Bytes)
}

// withinMinInterval reports whether the last upload is too recent for another one that does not
// fill a data object. The interval does not apply with a full disk, during a restore, or after a
// repair has discarded offsets, at which readers would be stuck.
func (l *UploadPlanner) withinMinInterval() bool {
	return l.SinceUpload < l.MinInterval && !l.DiskFull && !l.Hold && !l.LossAccepted
}

// mustErase reports whether the whole log must be uploaded again, to erase from the archive the
// records that compaction has removed. All of them were removed after the archive's first data
// object was uploaded. Counting from that upload therefore meets the deadline, and uploads the log
// at most once per EraseWithin.
func (l *UploadPlanner) mustErase() bool {
	return l.ArchiveHasRemoved && l.ShouldEraseCompactedRecords()
}

// ShouldEraseCompactedRecords reports whether records that compaction has removed, if there are
// any, must be erased from the archive now.
func (l *UploadPlanner) ShouldEraseCompactedRecords() bool {
	return l.CatalogOutdated || !l.MissingRecords && !l.Tiered && l.EraseWithin > 0 && l.SinceReset >= l.EraseWithin
}

// SegmentsPerDataObject returns how many segments one data object may span. Data objects end at
// segment boundaries where that is cheap, so that retention deletes them as it would delete the
// segments.
func (l *UploadPlanner) SegmentsPerDataObject() int {
	return max(1, (len(l.Pending)+maxSmallDataObjects-1)/maxSmallDataObjects)
}

// PlanRepairUpload plans an upload that replaces lost data objects with new ones, and adds no
// records. A log that compaction may change is uploaded in full, because a new data object could be
// missing a tombstone whose record is still in an older one.
func (l *UploadPlanner) PlanRepairUpload(lost []DataObject) (UploadPlan, error) {
	if l.Diverged {
		return UploadPlan{}, errDiverged
	}
	at := l.FirstUnarchivedOffset()
	replaces := slices.ContainsFunc(lost, func(p DataObject) bool { return l.FirstRepairableOffset(p) < p.End })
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

// FirstRepairableOffset returns the offset from which the local log can replace a lost data object,
// or p.End. An object is replaced completely or not at all, because an operator may still recover
// the original.
func (l *UploadPlanner) FirstRepairableOffset(p DataObject) int64 {
	from := max(p.Start, l.Start)
	if from < l.LocalStart && !p.IsPlaceholder() {
		return p.End
	}
	return min(max(from, l.LocalStart), p.End)
}

// PlanBackupUpload plans an upload that ends exactly at backupEnd, the offset at which a backup
// ends. If the log starts above that offset, the plan leaves the archive empty.
func (l *UploadPlanner) PlanBackupUpload(backupEnd int64) (UploadPlan, error) {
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
func (l *UploadPlanner) shouldDropArchive() bool {
	if !l.Pointer.Exists() || l.Start < l.LocalStart {
		return false
	}
	if l.MissingRecords && (l.Tiered || l.Backup) {
		return false
	}
	stuck := l.FailingFor >= MaxCompactionDelay || l.FailingFor > 0 && l.DiskFull
	return !l.Tiered && !l.Backup || l.Diverged || l.Retention.Compact && stuck
}

// planUpload returns the plan that uploads all records below the offset due, and full data objects
// up to the offset end. whole requests an upload from the log's start.
func (l *UploadPlanner) planUpload(due, end int64, whole bool) (UploadPlan, error) {
	p := UploadPlan{From: l.FirstUnarchivedOffset(), Due: due, End: end, Reset: !l.Pointer.Exists() || l.Start > l.Pointer.End}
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
func (l *UploadPlanner) due(now time.Time) (due, end int64) {
	due, end = l.FirstUnarchivedOffset(), l.FirstUnarchivedOffset()
	for _, s := range l.uploadableSpans(now) {
		end = s.End
		// Local retention rolls and deletes an active segment only once it is archived, so an
		// expired segment is uploaded immediately.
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

// uploadableSpans returns the pending spans whose upload remote.copy.lag.* does not delay
// (KIP-1241). Those settings do not apply to a topic that is backed up.
func (l *UploadPlanner) uploadableSpans(now time.Time) []SegmentSpan {
	if l.Backup || l.Hold || l.CopyLag == 0 && l.CopyLagBytes == 0 {
		return l.Pending
	}
	behind := TotalSpanBytes(l.Pending)
	for i, s := range l.Pending {
		behind -= s.Bytes
		if !(l.CopyLag > 0 && older(s.TimestampMillis, l.CopyLag, now) || l.CopyLagBytes > 0 && behind >= l.CopyLagBytes) {
			return l.Pending[:i]
		}
	}
	return l.Pending
}

// TotalSpanBytes returns the total size of the spans.
func TotalSpanBytes(spans []SegmentSpan) (bytes int64) {
	for _, s := range spans {
		bytes += s.Bytes
	}
	return bytes
}

func older(millis int64, age time.Duration, now time.Time) bool {
	return now.UnixMilli()-millis > age.Milliseconds()
}
