package sim

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// upload advances a partition's archive from one pointer to the commit of the next, like a job of
// internal/archive/tier/upload in the product. Like that job, it continues when its leader is deposed.
type upload struct {
	r         *replica
	log       commitlog.UploadSource
	im        *metadata.Image // has the pointer, and names the new objects
	epoch     metadata.LeaderEpoch
	backupEnd int64 // where a backup needs the archive to end, or noBackupEnd
	done      func(error)

	archive.UploadPlanner
	plan        archive.UploadPlan
	epochs      []files.EpochStart // as of the plan, because a later rise of the log start removes some
	previous    *archive.Catalog
	producers   *producer.State // nil: the producer state is rebuilt from the log
	dataObjects []archive.DataObject
	resume      func() // ends the pause of compaction
}

const noBackupEnd = -1

var (
	errSuperseded = errors.New("the leader, the pointer or the log has changed")
	errIdle       = errors.New("nothing is to be uploaded")
)

// startUpload calls done with nil after a commit, or with errIdle if none was needed.
func (r archiver) startUpload(backupEnd int64, done func(error)) {
	u := &upload{r: r.replica, log: commitlog.UploadSource{Log: r.log}, epoch: r.view.LeaderEpoch, backupEnd: backupEnd, done: done}
	u.im, u.Pointer, u.resume, r.uploading = r.n.image, r.pointer, func() {}, true
	switch err := u.decide(); {
	case err != nil:
		u.end(err)
	case u.plan.Clear:
		u.commit(metadata.ArchivePointer{})
	case !u.plan.Write && !u.IsRetentionDue(r.n.wall()):
		u.end(errIdle)
	case !u.Pointer.Exists() || u.plan.Reset:
		u.begin(&archive.Catalog{})
	default:
		var c *archive.Catalog
		r.n.w.store.request(r.n, func() (err error) {
			c, err = r.n.w.store.catalog(r.part.id(), u.Pointer.Catalog)
			return err
		}, u.then(func() { u.begin(c) }))
	}
}

// then returns a callback that runs next if a step has succeeded and the log is still open.
func (u *upload) then(next func()) func(error) {
	return func(err error) {
		if u.r.n.replicas[u.r.part] != u.r {
			err = errSuperseded
		}
		if err != nil {
			u.end(err)
			return
		}
		next()
	}
}

func (u *upload) end(err error) {
	r := u.r
	u.resume()
	r.uploading = false
	switch err {
	case nil:
		r.waitingSince, r.failingSince = 0, 0
	case errIdle, errSuperseded:
	default:
		r.n.w.logf("%s: upload %+v: %v", r, u.plan, err)
		r.failingSince = cmp.Or(r.failingSince, r.n.w.now)
		// A leader that does not know of its successor may find that its catalog was garbage
		// collected.
		newest := metadata.ArchivesOf(r.n.w.newestImage()).Pointer(r.part.topic, r.part.index)
		if err != errStore && u.backupEnd == noBackupEnd && u.leads() && newest.Catalog == u.Pointer.Catalog &&
			r.log.Start() <= u.Start {
			r.n.w.fail("%s: upload %+v: %v", r, u.plan, err)
		}
	}
	u.done(err)
}

func (u *upload) leads() bool { return u.r.leader != nil && u.r.view.LeaderEpoch == u.epoch }

func (u *upload) decide() (err error) {
	r, w := u.r, u.r.n.w
	paused := u.backupEnd == noBackupEnd && w.now < r.n.uploadsFrom
	if !u.leads() || r.pointer != u.Pointer || paused {
		return errSuperseded
	}
	if !(archiver{r}).holdsArchive() {
		w.fail("%s leads with a log that does not continue %+v", r, r.pointer)
	}
	if u.epochs, err = u.log.LeaderEpochs(); err != nil {
		return err
	}
	u.UploadPlanner = archive.UploadPlanner{
		UploadPolicy: r.part.policy(w), Pointer: u.Pointer, Bytes: r.log.Size(), DiskFull: r.n.space.Full(),
		Start: max(r.log.Start(), u.Pointer.Start), LocalStart: r.log.LocalStart(),
		End: min(r.log.HighWatermark(), r.log.SyncedEnd()),
	}
	if u.backupEnd != noBackupEnd {
		u.End = min(u.End, max(u.backupEnd, u.Start))
	}
	if u.End < r.log.HighWatermark() {
		r.requestSync()
	}
	if from := u.FirstUnarchivedOffset(); from < u.End {
		if u.Pending, err = u.spans(from, u.End); err != nil {
			return err
		}
		r.waitingSince = cmp.Or(r.waitingSince, w.now)
		u.CompactedUpTo, u.PendingFor = r.log.Compactor().CompactedUpTo(), w.now-r.waitingSince
	}
	if r.failingSince > 0 {
		u.FailingFor = w.now - r.failingSince
	}
	if u.backupEnd == noBackupEnd {
		u.plan, err = u.PlanPeriodicUpload(r.n.wall())
	} else {
		u.plan, err = u.PlanBackupUpload(u.backupEnd)
	}
	return err
}

func (u *upload) spans(from, before int64) (all []archive.SegmentSpan, err error) {
	spans, err := u.log.SegmentSpans(from, before)
	for _, s := range spans {
		all = append(all, archive.SegmentSpan(s))
	}
	return all, err
}

// begin applies retention, and starts to write.
func (u *upload) begin(previous *archive.Catalog) {
	r := u.r
	if start := u.RetentionStartOffset(r.n.wall(), previous.DataObjects); start > u.Start && u.leads() {
		r.deleteBelow(start)
	}
	if err := u.decide(); err != nil || !u.plan.Write {
		u.end(cmp.Or(err, errSuperseded))
		return
	}
	if u.plan.FullLog {
		u.resume, _ = r.log.Compactor().Pause() // no pass outlasts an event
	}
	u.previous = previous
	if u.plan.Reset {
		u.previous = &archive.Catalog{}
	} else if r.log.Compactor().CompactedUpTo() <= u.plan.From {
		u.producers, _, _ = producer.DecodeSnapshot(previous.Producers, math.MaxInt)
	}
	u.writeDataObjects(u.plan.From)
}

func (u *upload) writeDataObjects(at int64) {
	if at >= u.plan.End {
		u.writeCatalog(at)
		return
	}
	if at >= u.plan.Due { // only full data objects
		if spans, err := u.spans(at, u.plan.End); err != nil || len(spans) == 0 || spans[0].Bytes < u.DataObjectBytes {
			u.writeCatalog(at)
			return
		}
	}
	switch dataObject, object, err := u.buildDataObject(at, u.plan.End, u.producers); {
	case err != nil:
		u.end(err)
	case object == nil: // compaction has left nothing
		u.writeCatalog(u.plan.End)
	default:
		u.dataObjects = append(u.dataObjects, dataObject)
		u.put(archive.KindDataObject, dataObject.Name, object, func() { u.writeDataObjects(dataObject.End) })
	}
}

func (u *upload) buildDataObject(from, before int64, producers *producer.State) (p archive.DataObject, object []byte, err error) {
	builder, now, end := archive.DataObjectBuilder{BlockBytes: 256}, u.r.n.wall().UnixMilli(), from
	o := commitlog.ReadOptions{From: from, Before: before, MaxBytes: int(u.DataObjectBytes)}
	read, err := u.log.ReadVerified(o, func(b batch.Batch) error {
		object, end = append(object, b...), b.NextOffset()
		if producers != nil {
			builder.ApplyToProducerState(producers, b, now)
		}
		return builder.Add(b)
	})
	read.Release()
	if err != nil || object == nil {
		return p, nil, err
	}
	aborted, err := u.log.AbortedTxns(from, end)
	aborted = slices.DeleteFunc(aborted, func(a files.AbortedTxn) bool { return a.Last >= end })
	p, index := builder.Finish(u.r.part.id(), u.newName(), aborted)
	p.UploadedMillis = now
	return p, append(object, index...), err
}

func (u *upload) writeCatalog(end int64) {
	c := u.previous.AfterUpload(u.Start, end, u.dataObjects, u.epochs)
	if u.plan.Reset || end != u.previous.End {
		if err := u.setProducers(c); err != nil {
			u.end(err)
			return
		}
	}
	u.merge(c, func() {
		name := u.newName()
		object, pointer, err := c.Encode(u.r.part.id(), name)
		if err != nil {
			u.end(err)
			return
		}
		u.put(archive.KindCatalog, name, object, func() { u.commit(pointer) })
	})
}

func (u *upload) setProducers(c *archive.Catalog) (err error) {
	ps := u.producers
	if ps == nil {
		if ps, err = u.log.ProducerStateAt(c.End); err != nil {
			return err
		}
	}
	ps.DropAllExcept(u.log.Producers())
	ps.Txns.AdvanceHighWatermark(c.End)
	c.Producers, c.StableOffset = producer.EncodeSnapshot(ps), ps.Txns.FirstUnstableOffset()
	if c.StableOffset < 0 {
		c.StableOffset = c.End
	}
	return nil
}

// merge uploads at most one run of small data objects again as a single object, and puts the result
// into c.
func (u *upload) merge(c *archive.Catalog, then func()) {
	segments, _ := u.spans(max(u.log.LocalStart(), u.log.Compactor().CompactedUpTo()), c.End) // a merge is never needed
	if first, ok := c.FindMergeableObjects(segments, u.DataObjectBytes); ok {
		dataObject, object, err := u.buildDataObject(c.DataObjects[first].Start, c.DataObjects[first+archive.DataObjectsPerMerge-1].End, nil)
		if err == nil && c.ReplaceWithMerged(first, dataObject) {
			u.r.n.w.store.Merges++
			u.put(archive.KindDataObject, dataObject.Name, object, then)
			return
		}
	}
	then()
}

func (u *upload) newName() metadata.ObjectName {
	return archive.NewObjectName(u.im, u.r.n.w.rng.Uint64())
}

func (u *upload) put(kind archive.ObjectKind, name metadata.ObjectName, object []byte, then func()) {
	u.r.n.w.store.put(u.r.n, archive.ObjectKey{Kind: kind, Partition: u.r.part.id(), Name: name}, object, u.then(then))
}

// commit may wait for the broker's next command. It repeats that until the outcome is known.
func (u *upload) commit(p metadata.ArchivePointer) {
	n := u.r.n
	c := metadata.CommitArchives{Generation: 1, Entries: []metadata.ArchiveCommit{
		{PartitionID: u.r.part.id(), LeaderEpoch: u.epoch, Previous: u.Pointer.Committed, Pointer: p},
	}}
	n.schedule(n.w.between(0, 30*time.Millisecond), func() {
		n.proposeOne(c, func(err error) {
			switch {
			case errors.Is(err, errUnknownOutcome) || errors.Is(err, errNoLeader):
				u.commit(p)
			case err != nil:
				n.w.store.Fenced++
				u.end(errSuperseded)
			default:
				u.end(nil)
			}
		})
	})
}
