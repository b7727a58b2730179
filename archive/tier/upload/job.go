package upload

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/tick"
)

const (
	noCut = -1
	// maxPieces ends a job, so that its progress is committed and other partitions get their turn.
	maxPieces = 16
	// syncTimeout is how long a job waits for the disk before it uploads only what is synced already.
	syncTimeout = 5 * time.Second
	// A job claims jobBytes for its buffers, and catalogFactor times the size of the stored catalog
	// for the previous and the next one, each encoded and decoded.
	jobBytes, catalogFactor = 128 << 10, 8
)

// job is one step of a partition's archive, from a pointer to the commit of the next.
type job struct {
	u     *Uploader
	id    metadata.PartitionID
	epoch metadata.LeaderEpoch
	cut   int64 // where a backup wants the archive to end, or noCut

	*view
	plan   archive.Plan
	pieces []archive.Piece // the new ones
	wrote  bool            // the store may have objects of this job
	resume func()          // ends the pause of compaction; nil without one

	committed bool // the pointer has changed
	complete  bool // nothing is left of what was due
}

// run commits what it has uploaded also if a later piece fails, and then returns that error.
func (j *job) run(ctx context.Context) error {
	defer func() {
		if j.resume != nil {
			j.resume() // the log has the new pointer by now, and compaction stops there
		}
	}()
	next, err := j.prepare(ctx)
	switch {
	case next != nil:
		refused := j.commit(ctx, *next)
		j.committed = refused == nil
		return cmp.Or(err, refused)
	case err != nil && j.wrote:
		// The sweep keeps every object that is newer than the pointer. Committing the old pointer again
		// releases those of this job, which would otherwise pile up for as long as the failure lasts.
		_ = j.commit(ctx, j.Pointer)
	}
	return err
}

func (j *job) commit(ctx context.Context, p metadata.Pointer) error {
	e := metadata.ArchiveCommit{PartitionID: j.id, LeaderEpoch: j.epoch, Previous: j.Pointer.Committed, Pointer: p}
	return j.u.commits.commit(ctx, commit{ArchiveCommit: e, decidedOn: j.im, usedStore: !j.plan.Clear})
}

// prepare returns the pointer to commit, if there is one.
func (j *job) prepare(ctx context.Context) (*metadata.Pointer, error) {
	if err := j.decide(ctx); err != nil {
		return nil, err
	}
	if j.plan.Clear {
		j.complete = true
		return &metadata.Pointer{}, nil
	}
	if !j.plan.Write && !j.MayExpire(j.u.o.Now()) {
		j.complete = true
		return nil, nil
	}
	if err := j.u.writers.acquire(ctx); err != nil {
		return nil, err
	}
	defer j.u.writers.release()
	reservation, err := j.u.o.Memory.StoreUpload.Wait(ctx, int(jobBytes+catalogFactor*j.Pointer.CatalogBytes))
	if err != nil {
		return nil, err
	}
	defer reservation.Release()
	if err := j.u.o.Owner.await(ctx); err != nil {
		return nil, err
	}
	previous, err := j.previous(ctx)
	if lost(err) && !j.Tiered && j.Start >= j.LocalStart { // the log has everything, so it begins anew
		return &metadata.Pointer{}, err
	}
	if err == nil {
		err = j.expire(ctx, previous)
	}
	if err == nil && j.plan.Whole {
		err = j.pauseCompaction(ctx)
	}
	if err != nil || !j.plan.Write {
		return nil, err
	}
	if j.plan.Anew {
		previous = &archive.Catalog{}
	}
	return j.write(ctx, previous)
}

// decide looks at the partition and makes the plan. A repeated call must find the same pointer,
// since the job has its catalog.
func (j *job) decide(ctx context.Context) error {
	v, err := j.u.currentView(j.id, j.epoch)
	if err != nil || j.view != nil && v.Pointer != j.Pointer {
		return errors.Join(errSuperseded, err)
	}
	j.view, j.plan = v, archive.Plan{}
	if j.cut != noCut {
		v.End = max(j.cut, v.Start)
		if err = replica.WaitOnDisk(ctx, v.part, j.epoch, v.End); err == nil {
			err = j.u.measure(v)
		}
		if err == nil {
			j.plan, err = v.DecideCut(j.cut)
		}
		return err
	}
	// The high watermark was read before this check, so a cut that follows a Pause lies at or above
	// it.
	if v.Backup && j.u.pauses.Load() > 0 {
		return errSuperseded
	}
	limited, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	if replica.WaitOnDisk(limited, v.part, j.epoch, v.End) != nil {
		v.End = min(v.End, v.log.SyncedEnd())
	}
	if err = j.u.measure(v); err == nil {
		j.plan, err = v.Decide(j.u.o.Now())
	}
	return err
}

// previous reads the pointer's catalog. Keeping it instead would cost memory for every partition.
func (j *job) previous(ctx context.Context) (*archive.Catalog, error) {
	if !j.Pointer.Exists() || j.plan.Anew {
		return &archive.Catalog{}, nil
	}
	return stored.Partition{Store: j.u.o.Store, ID: j.id}.Catalog(ctx, j.Pointer.Catalog)
}

func lost(err error) bool {
	return errors.Is(err, objects.ErrNotFound) || errors.Is(err, objects.ErrDamaged) ||
		errors.As(err, new(*archive.DamageError))
}

// expire raises the log start as retention asks, and then plans again.
func (j *job) expire(ctx context.Context, c *archive.Catalog) error {
	start := j.Expire(j.u.o.Now(), c.Pieces)
	if start == j.Start {
		return nil
	}
	if err := replica.RaiseStart(j.part, j.epoch, start); err != nil {
		return err
	}
	j.u.o.Logger.Info("log start raised by retention", "topic", j.topic, "partition", j.id.Partition, "offset", start)
	return j.decide(ctx)
}

// pauseCompaction waits for a running pass, and plans again because that may have reached further.
func (j *job) pauseCompaction(ctx context.Context) error {
	for {
		if resume, ok := j.log.Compactor().Pause(); ok {
			j.resume = resume
			if err := j.decide(ctx); err != nil || j.plan.Whole {
				return err
			}
			return errSuperseded
		}
		if !tick.Sleep(ctx.Done(), tick.Base) {
			return ctx.Err()
		}
	}
}

// write uploads the pieces and the catalog that follows previous.
func (j *job) write(ctx context.Context, previous *archive.Catalog) (*metadata.Pointer, error) {
	// The log forgets the epochs below its start. A pointer with a wrong last epoch would make the
	// next leader drop its records.
	epochs, err := j.log.Epochs()
	if err != nil {
		return nil, err
	}
	if j.log.Start() > j.plan.From {
		return nil, errSuperseded
	}
	producers := j.continueProducers(previous)
	end, failed := j.writePieces(ctx, producers)
	if failed != nil && (j.plan.Whole || len(j.pieces) == 0) {
		return nil, failed
	}
	next := previous.Next(j.Start, end, j.pieces, epochs)
	if j.plan.Anew || end != previous.End {
		if failed != nil { // they include batches of the piece that failed
			producers = nil
		}
		err = j.setProducers(next, producers)
	}
	if err == nil && failed == nil && len(j.pieces) > 0 {
		err = j.merge(ctx, next)
	}
	if err != nil {
		return nil, err
	}
	name := j.newName()
	object, pointer, err := next.Encode(j.id, name)
	if err == nil {
		err = j.u.o.Store.Put(ctx, archive.CatalogKey(j.id, name), objects.Bytes(object))
	}
	if err != nil {
		return nil, err
	}
	j.complete = end >= j.plan.Due && len(j.pieces) < maxPieces || end == j.plan.End
	return &pointer, failed
}

func (j *job) newName() metadata.ObjectName { return archive.NewName(j.im, rand.Uint64()) }
