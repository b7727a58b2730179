package upload

import (
	"cmp"
	"errors"
	"iter"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// partitionView is a snapshot of a partition that this broker leads, with what is needed to decide
// on an upload. Every scan makes one for each partition, so making it neither loads an idle log nor
// touches a disk. Uploader.measureBacklog fills in the fields that do need the log.
type partitionView struct {
	archive.UploadPlanner
	id    metadata.PartitionID
	topic string
	epoch metadata.LeaderEpoch
	im    *metadata.Image // the source of Pointer; its Raft index names new objects
	part  *replica.Partition
	log   commitlog.UploadSource
	err   error // why this broker cannot serve the partition; the log's offsets are then not set
}

// ledPartitions yields a new view of each partition that this broker leads according to im, if the
// partition is tiered, is backed up, or still has an archive.
func (u *Uploader) ledPartitions(im *metadata.Image) iter.Seq[*partitionView] {
	return func(yield func(*partitionView) bool) {
		for t := range im.Topics() {
			for v := range u.ledPartitionsOf(im, t) {
				if !yield(v) {
					return
				}
			}
		}
	}
}

func (u *Uploader) ledPartitionsOf(im *metadata.Image, t *metadata.Topic) iter.Seq[*partitionView] {
	return func(yield func(*partitionView) bool) {
		for i := range int32(len(t.Partitions)) {
			if t.Partitions[i].Leader != u.o.Self {
				continue
			}
			p, err := u.o.Replicas.ByID(t.ID, i)
			if err != nil {
				continue
			}
			a := p.Settings().Topic.Archive
			archived := a.Tiered || a.Backup || metadata.ArchivesOf(im).Pointer(t.ID, i).Exists()
			if archived && !yield(u.viewOf(im, t, p, t.Partitions[i].LeaderEpoch)) {
				return
			}
		}
	}
}

// currentView returns a new view of a partition. It fails unless this broker leads the partition in
// that leader epoch.
func (u *Uploader) currentView(id metadata.PartitionID, epoch metadata.LeaderEpoch) (*partitionView, error) {
	im := u.o.Replicas.Image()
	t, ok := im.TopicByID(id.Topic)
	if !ok || int(id.Partition) >= len(t.Partitions) {
		return nil, &metadata.UnknownTopicIDError{ID: id.Topic}
	}
	p, err := u.o.Replicas.ByID(id.Topic, id.Partition)
	if err != nil {
		return nil, err
	}
	v := u.viewOf(im, t, p, epoch)
	return v, v.err
}

func (u *Uploader) viewOf(im *metadata.Image, t *metadata.Topic, p *replica.Partition, e metadata.LeaderEpoch,
) *partitionView {
	c := &p.Settings().Topic
	v := &partitionView{
		id: metadata.PartitionID{Topic: t.ID, Partition: p.Index()}, topic: t.Name, epoch: e, im: im,
		part: p,
	}
	v.UploadPolicy = archive.UploadPolicy{
		TopicArchive: c.Archive, Retention: c.Retention,
		DataObjectBytes: u.o.Config.DataObjectBytes, MaxWait: u.o.Config.UploadInterval,
	}
	v.MinInterval, v.EraseWithin = min(u.o.RetentionCheck, v.MaxWait), u.eraseWithin(c)
	if c.Retention.Compact { // compaction waits for the upload
		v.MinInterval = min(v.MinInterval, c.Compaction.MaxLag)
	}
	history := u.historyOf(v)
	v.SinceUpload, v.SinceReset = history.ages(u.o.Wall())
	v.UploadTimes = history.uploadTimes
	v.Pointer = metadata.ArchivesOf(im).Pointer(t.ID, p.Index())
	if v.log, v.err = p.LeaderLog(e); v.err != nil {
		return v
	}
	// Read LocalStart before Start. If both rise between the two reads, the other order would show
	// a LocalStart above Start, as if some records were only in the object store.
	v.LocalStart = v.log.LocalStart()
	v.Start, v.End, v.Bytes = max(v.log.Start(), v.Pointer.Start), v.log.HighWatermark(), v.log.Size()
	v.MissingRecords = u.o.Replicas.HasOpenDataLossReport(p, incomplete.Range{From: v.Start, To: v.Pointer.End})
	_, v.DiskFull = errors.AsType[*files.FullError](v.log.CheckWritable())
	if c := t.Partitions[p.Index()].Ingest; c != nil {
		v.Hold = c.HoldRetention
	}
	return v
}

func (u *Uploader) eraseWithin(c *config.TopicConfig) time.Duration {
	return min(c.Compaction.MaxLag, time.Duration(u.backupRetention.Load()))
}

// idle reports whether the partition has no records to upload or expire, and no archive to drop.
func (v *partitionView) idle(now, expiry time.Time) bool {
	if v.End > v.FirstUnarchivedOffset() || !v.logContinuesArchive() {
		return false
	}
	plan, err := v.PlanPeriodicUpload(now)
	return err == nil && plan == archive.UploadPlan{} && !v.IsRetentionDue(expiry)
}

// logContinuesArchive reports whether the local log continues the archive: it reaches the archive's
// end offset, and has the same leader epoch there. It loads an idle log only if the log has records
// of a later epoch.
func (v *partitionView) logContinuesArchive() bool {
	a := replication.ArchivedRange{Start: v.Pointer.Start, End: v.Pointer.End, LastEpoch: v.Pointer.LastEpoch}
	log := replication.LogState{
		Start: v.Start, LocalStart: v.LocalStart, End: v.log.End(), LastEpoch: metadata.LeaderEpoch(v.log.LastEpoch()),
	}
	// An unreadable log knows no leader epochs. That must not count as divergence, which could drop
	// the archive.
	return a.MatchesLog(log, v.part.EpochAt) || v.log.Err() != nil
}

// measureBacklog fills in the fields of v that need the log or the partition's upload state. It
// loads an idle log only if records wait for upload, and reads the log only if those records have
// changed since the last call.
func (u *Uploader) measureBacklog(v *partitionView) error {
	t := u.updateState(v, func(*partitionState) {})
	v.Diverged = !v.logContinuesArchive()
	v.LossAccepted = max(v.Start, v.Pointer.End) < v.LocalStart && v.log.SegmentLossAccepted(v.LocalStart)
	from, spans, last := v.FirstUnarchivedOffset(), t.spans, len(t.spans)-1
	switch {
	case from >= v.End:
		spans = nil
	case last < 0 || spans[0].Start != from || spans[last].End != v.End,
		!spans[last].Closed && v.log.ActiveSegmentEmpty():
		var err error
		if spans, err = spansOf(v.log, from, v.End); err != nil {
			return err
		}
	}
	t = u.updateState(v, func(t *partitionState) {
		t.spans, t.waitingSince = spans, cmp.Or(t.waitingSince, time.Now())
		if spans == nil {
			t.waitingSince = time.Time{}
		}
	})
	v.Pending, v.PendingFor, v.FailingFor = spans, since(t.waitingSince), since(t.failingSince)
	if spans != nil && v.Retention.Compact {
		v.CompactedUpTo = v.log.Compactor().CompactedUpTo()
	}
	return u.measureCompaction(v)
}

func spansOf(log commitlog.UploadSource, from, before int64) (all []archive.SegmentSpan, err error) {
	spans, err := log.SegmentSpans(from, before)
	for _, s := range spans {
		all = append(all, archive.SegmentSpan(s))
	}
	return all, err
}
