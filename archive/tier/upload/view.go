package upload

import (
	"cmp"
	"errors"
	"iter"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// view is a led partition at one moment. Making one neither loads the log nor touches a disk;
// measure adds the rest.
type view struct {
	archive.Leader
	id    metadata.PartitionID
	topic string
	epoch metadata.LeaderEpoch
	im    *metadata.Image // has the pointer, and names the new objects
	part  *replica.Partition
	log   commitlog.Source
	err   error // why it is not served here; then the log's offsets are not set
}

// led yields the partitions that im gives this broker to lead, and that are or were archived. Each
// view is a new one.
func (u *Uploader) ledPartitions(im *metadata.Image) iter.Seq[*view] {
	return func(yield func(*view) bool) {
		for t := range im.Topics() {
			for v := range u.ledPartitionsOf(im, t) {
				if !yield(v) {
					return
				}
			}
		}
	}
}

func (u *Uploader) ledPartitionsOf(im *metadata.Image, t *metadata.Topic) iter.Seq[*view] {
	return func(yield func(*view) bool) {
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

// currentView returns the current view of a partition that this broker must lead in that epoch.
func (u *Uploader) currentView(id metadata.PartitionID, epoch metadata.LeaderEpoch) (*view, error) {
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

func (u *Uploader) viewOf(im *metadata.Image, t *metadata.Topic, p *replica.Partition, e metadata.LeaderEpoch) *view {
	c := &p.Settings().Topic
	v := &view{id: metadata.PartitionID{Topic: t.ID, Partition: p.Index()}, topic: t.Name, epoch: e, im: im, part: p}
	v.Policy = archive.Policy{
		TopicArchive: c.Archive, Retention: c.Retention,
		PieceBytes: u.o.Config.PieceBytes, MaxWait: u.o.Config.UploadInterval,
	}
	v.Pointer = metadata.ArchivesOf(im).Pointer(t.ID, p.Index())
	if v.log, v.err = replica.LeaderLog(p, e); v.err != nil {
		return v
	}
	// LocalStart comes first: read after Start, it could seem above a start that has moved with it.
	v.LocalStart = v.log.LocalStart()
	v.Start, v.End, v.Bytes = max(v.log.Start(), v.Pointer.Start), v.log.HighWatermark(), v.log.Size()
	_, v.DiskFull = errors.AsType[*files.FullError](v.log.Unwritable())
	if c := t.Partitions[p.Index()].Copying; c != nil {
		v.Hold = c.Hold
	}
	return v
}

// idle reports whether no record waits and nothing else is to be done.
func (v *view) idle(now time.Time) bool {
	if v.End > v.Unarchived() || !v.continues() {
		return false
	}
	plan, err := v.Decide(now)
	return err == nil && plan == archive.Plan{} && !v.MayExpire(now)
}

// continues reports whether the log has the archive's last epoch and end. It loads the log only if
// that has records of a later epoch.
func (v *view) continues() bool {
	a := partition.Archived{Start: v.Pointer.Start, End: v.Pointer.End, LastEpoch: v.Pointer.LastEpoch}
	log := partition.LogState{
		Start: v.Start, LocalStart: v.LocalStart, End: v.log.End(), LastEpoch: metadata.LeaderEpoch(v.log.LastEpoch()),
	}
	// A log that cannot be read knows no epoch, which must not count against the archive.
	return a.HeldBy(log, v.part.EpochAt) || v.log.Err() != nil
}

// measure completes a view. It loads the log only if records wait, and reads it only if they
// changed.
func (u *Uploader) measure(v *view) error {
	t := u.updateState(v, func(*partitionState) {})
	v.Diverged = !v.continues()
	v.GaveUp = max(v.Start, v.Pointer.End) < v.LocalStart && v.log.GaveUp(v.LocalStart)
	from, spans, last := v.Unarchived(), t.spans, len(t.spans)-1
	switch {
	case from >= v.End:
		spans = nil
	case last < 0 || spans[0].Start != from || spans[last].End != v.End,
		!spans[last].Closed && v.log.Rolled():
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
	v.Waiting, v.Waited, v.Failing = spans, since(t.waitingSince), since(t.failingSince)
	if spans != nil && v.Retention.Compact {
		v.Reach = v.log.Compactor().Reach()
	}
	return nil
}

func spansOf(log commitlog.Source, from, before int64) (all []archive.Span, err error) {
	spans, err := log.Spans(from, before)
	for _, s := range spans {
		all = append(all, archive.Span(s))
	}
	return all, err
}
