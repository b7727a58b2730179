package upload

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	noBackupEnd = -1
	// maxDataObjects is the maximum number of data objects that one job uploads, unless it uploads
	// a compacted log in full. After that many, the job commits its progress, and other partitions
	// get their turn.
	maxDataObjects = 16
	// syncTimeout is how long a job waits for the disk before it uploads only what is synced already.
	syncTimeout = 5 * time.Second
	// A job reserves memory: jobBytes for its buffers, and catalogFactor times the size of the
	// stored catalog. The latter holds the previous and the next catalog, each both encoded and
	// decoded.
	jobBytes, catalogFactor = 128 << 10, 8
)

// job is one upload of one partition.
//
// It reads the partition's current catalog, writes new data objects, writes a new catalog that
// lists the old and the new data objects, and commits a pointer to that catalog. Every object gets
// a new name and nothing is overwritten, so readers see no change until the commit, and a PUT that
// takes effect late does no harm. A job that fails therefore needs no cleanup. Garbage collection
// deletes what it has left, and the next job starts from the committed pointer. A partition has at
// most one job at a time on a broker.
type job struct {
	u         *Uploader
	id        metadata.PartitionID
	epoch     metadata.LeaderEpoch
	backupEnd int64 // the offset up to which a backup needs the upload, or noBackupEnd
	// lost are the data objects that the job must replace. A job with lost objects adds no records.
	lost []archive.DataObject

	*partitionView
	plan        archive.UploadPlan
	dataObjects []archive.DataObject // the data objects that this job has uploaded
	wrote       bool                 // the store may have objects of this job
	resume      func()               // resumes the log's compaction; nil if this job has not paused it

	usedStore bool // the job has made a request to the object store
	committed bool // the job has committed a new archive pointer
	complete  bool // all that was due has been uploaded
}

// run executes the job. If the upload of a data object fails, run still commits the earlier
// objects, and then returns the error.
func (j *job) run(ctx context.Context) error {
	defer func() {
		if j.resume != nil {
			j.resume() // The log knows the archive's new end offset by now, and does not compact beyond it.
		}
	}()
	next, err := j.prepare(ctx)
	switch {
	case next != nil:
		commitErr := j.commit(ctx, *next)
		j.committed = commitErr == nil
		return cmp.Or(err, commitErr)
	case err != nil && j.wrote:
		// Garbage collection keeps every object that is newer than the partition's last commit.
		// Committing the old pointer again makes this job's objects collectable. They would
		// otherwise pile up for as long as the failure lasts.
		_ = j.commit(ctx, j.Pointer)
	}
	return err
}

func (j *job) commit(ctx context.Context, p metadata.ArchivePointer) error {
	e := metadata.ArchiveCommit{PartitionID: j.id, LeaderEpoch: j.epoch, Previous: j.Pointer.Committed, Pointer: p}
	return j.u.commits.commit(ctx, commit{ArchiveCommit: e, decidedOn: j.im, usedStore: !j.plan.Clear})
}

// prepare plans the job and uploads its objects. It returns the archive pointer to commit, or nil
// if there is nothing to commit.
func (j *job) prepare(ctx context.Context) (*metadata.ArchivePointer, error) {
	if err := j.makePlan(ctx); err != nil {
		return nil, err
	}
	if j.plan.Clear {
		j.complete = true
		return &metadata.ArchivePointer{}, nil
	}
	if !j.plan.Write && !j.IsRetentionDue(j.u.o.Now()) {
		j.complete = true
		return nil, nil
	}
	if err := j.u.writers.Acquire(ctx); err != nil {
		return nil, err
	}
	defer j.u.writers.Release()
	reservation, err := j.u.o.Memory.StoreUpload.Reserve(ctx, int(jobBytes+catalogFactor*j.Pointer.CatalogBytes))
	if err != nil {
		return nil, err
	}
	defer reservation.Release()
	if err := j.u.o.Owner.await(ctx); err != nil {
		return nil, err
	}
	j.usedStore = true
	if err := j.loadResetTime(ctx); err != nil {
		return nil, err
	}
	previous, err := j.readCatalog(ctx)
	if storereader.IsMissingOrCorrupt(err) && !j.Tiered && j.Start >= j.LocalStart {
		// The catalog is lost, but the local log still has all records. Clear the pointer, so that
		// the next job uploads them again.
		return &metadata.ArchivePointer{}, err
	} else if storereader.IsMissingOrCorrupt(err) {
		j.u.o.OnLostObject(archive.ObjectKey{Kind: archive.KindCatalog, Partition: j.id, Name: j.Pointer.Catalog})
	}
	if err == nil {
		err = j.applyRetention(ctx, previous)
	}
	if err == nil && j.plan.FullLog {
		err = j.pauseCompaction(ctx)
	}
	if err != nil || !j.plan.Write {
		return nil, err
	}
	if j.plan.Reset {
		previous = &archive.Catalog{}
	}
	if err := j.replaceLost(ctx, previous); err != nil {
		return nil, err
	}
	return j.writeObjects(ctx, previous)
}

// makePlan reads the partition's current state and plans the upload. A repeated call fails if the
// archive pointer has changed, because the job has already read the old pointer's catalog.
func (j *job) makePlan(ctx context.Context) error {
	v, err := j.u.currentView(j.id, j.epoch)
	if err != nil || j.partitionView != nil && v.Pointer != j.Pointer {
		return errors.Join(errSuperseded, err)
	}
	j.partitionView, j.plan = v, archive.UploadPlan{}
	if j.lost != nil {
		if v.End < v.Pointer.End { // a new leader's high watermark may be behind
			return errBehind
		}
		if err = errors.Join(j.u.measureBacklog(v), v.log.Load()); err == nil {
			v.CompactedUpTo = v.log.Compactor().CompactedUpTo()
			j.plan, err = v.PlanRepairUpload(j.lost)
		}
		return err
	}
	if j.backupEnd != noBackupEnd {
		v.End = max(j.backupEnd, v.Start)
		if err = v.part.WaitLocalSync(ctx, j.epoch, v.End); err == nil {
			err = j.u.measureBacklog(v)
		}
		if err == nil {
			j.plan, err = v.PlanBackupUpload(j.backupEnd)
		}
		return err
	}
	// The high watermark was read before this check. So if a pause (PauseBackupUploads) begins
	// after the check, the backup chooses an offset at or above the end of this upload.
	if v.Backup && j.u.pauses.Load() > 0 {
		return errSuperseded
	}
	limited, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	if v.part.WaitLocalSync(limited, j.epoch, v.End) != nil {
		v.End = min(v.End, v.log.SyncedEnd())
	}
	if err = j.u.measureBacklog(v); err == nil {
		j.plan, err = v.PlanPeriodicUpload(j.u.o.Wall())
	}
	return err
}

// readCatalog reads the partition's current catalog from the object store. Caching it between jobs
// would cost memory for every partition.
func (j *job) readCatalog(ctx context.Context) (*archive.Catalog, error) {
	if !j.Pointer.Exists() || j.plan.Reset {
		return &archive.Catalog{}, nil
	}
	return storereader.PartitionReader{Store: j.u.o.Store, ID: j.id}.ReadCatalog(ctx, j.Pointer.Catalog)
}

// applyRetention raises the log start offset as far as retention asks, and then plans the job
// again.
func (j *job) applyRetention(ctx context.Context, c *archive.Catalog) error {
	start := j.RetentionStartOffset(j.u.o.Now(), c.DataObjects)
	j.u.updateHistory(j.partitionView, func(p *uploadHistory) { p.uploadTimes = j.UploadTimes })
	if start == j.Start || j.plan.FullLog { // the catalog was not read for an upload of the full log
		return nil
	}
	if err := j.part.RaiseTieredLogStart(j.epoch, start); err != nil {
		return err
	}
	j.u.o.Logger.Info("log start raised by retention", "topic", j.topic, "partition", j.id.Partition, "offset", start)
	return j.makePlan(ctx)
}

// pauseCompaction pauses the log's compaction, after waiting for a running pass to end. It then
// plans the job again, because that pass may have compacted more of the log.
func (j *job) pauseCompaction(ctx context.Context) error {
	for {
		if resume, ok := j.log.Compactor().Pause(); ok {
			j.resume = resume
			if err := j.makePlan(ctx); err != nil || j.plan.FullLog {
				return err
			}
			return errSuperseded
		}
		if !timeutil.Sleep(ctx.Done(), timeutil.BaseInterval) {
			return ctx.Err()
		}
	}
}

// writeObjects uploads the new data objects, and then a catalog that lists both the previous and
// the new ones.
func (j *job) writeObjects(ctx context.Context, previous *archive.Catalog) (*metadata.ArchivePointer, error) {
	// Read the leader epochs before the upload, because the log forgets those below its start
	// offset, which may rise meanwhile. An archive pointer with a wrong last epoch would make the
	// next leader drop its records.
	epochs, err := j.log.LeaderEpochs()
	if err != nil {
		return nil, err
	}
	if j.log.Start() > j.plan.From {
		return nil, errSuperseded
	}
	producers := j.continueProducers(previous)
	end, failed := j.writeDataObjects(ctx, producers)
	if failed != nil && (j.plan.FullLog || len(j.dataObjects) == 0) {
		return nil, failed
	}
	next := previous.AfterUpload(j.Start, end, j.dataObjects, epochs)
	if j.plan.Reset || end != previous.End {
		if failed != nil { // the producer state already includes batches whose upload failed
			producers = nil
		}
		err = j.setProducers(next, producers)
	}
	if err == nil && failed == nil && len(j.dataObjects) > 0 {
		err = j.mergeSmallDataObjects(ctx, next)
	}
	if err != nil {
		return nil, err
	}
	name := j.newName()
	object, pointer, err := next.Encode(j.id, name)
	if err == nil {
		err = j.u.o.Store.Put(ctx, archive.CatalogKey(j.id, name), objstore.BytesBody(object))
	}
	if err != nil {
		return nil, err
	}
	j.complete = end >= j.plan.Due && len(j.dataObjects) < maxDataObjects || end == j.plan.End
	return &pointer, failed
}

func (j *job) newName() metadata.ObjectName { return archive.NewObjectName(j.im, rand.Uint64()) }
