package upload

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/storage/files"
)

// A data object's content is determined by its batches. So any replica that still has them can
// recreate a lost data object, and store it under its original name. That needs no commit, and
// repairs every backup that lists the object. The replica's batches are the same ones if they are
// committed, end in the same leader epoch, and yield the same catalog entry. If no replica has such
// batches, because compaction or retention has changed the log, the leader uploads new data objects
// and a new catalog.

var errBehind = errors.New("the leader's high watermark is still below the end offset in the object store")

// ReuploadLostObjects uploads lost data objects again from this broker's replica, as far as the
// replica has their records. It returns the objects that it has stored under their original names.
func (u *Uploader) ReuploadLostObjects(ctx context.Context, m archive.RepairRequest) (repaired []metadata.ObjectName, err error) {
	id := m.Catalog.Partition
	p, err := u.o.Replicas.ByID(id.Topic, id.Partition)
	if err != nil {
		return nil, err
	}
	c, err := storereader.PartitionReader{Store: u.o.Store, ID: id}.ReadCatalog(ctx, m.Catalog.Name)
	if err != nil {
		return nil, err
	}
	asked := map[metadata.ObjectName]bool{}
	for _, name := range m.DataObjects {
		asked[name] = true
	}
	c.DataObjects = slices.DeleteFunc(c.DataObjects, func(p archive.DataObject) bool { return !asked[p.Name] })
	if len(c.DataObjects) == 0 {
		return nil, nil
	}
	if m.Replace {
		_, epoch := p.Leader()
		return nil, u.runJobs(ctx, job{u: u, id: id, epoch: epoch, backupEnd: noBackupEnd, lost: c.DataObjects})
	}
	log, err := p.ReplicaLog()
	if err != nil {
		return nil, err
	}
	j := job{u: u, id: id, partitionView: &partitionView{id: id, part: p, log: log}}
	return j.reupload(ctx, c)
}

// reupload stores, under their original names, those data objects of c that the log can reproduce
// exactly.
func (j *job) reupload(ctx context.Context, c *archive.Catalog) (repaired []metadata.ObjectName, _ error) {
	if err := j.u.writers.Acquire(ctx); err != nil {
		return nil, err
	}
	defer j.u.writers.Release()
	if err := errors.Join(j.u.o.Owner.await(ctx), j.log.Load()); err != nil {
		return nil, err
	}
	for _, p := range c.DataObjects {
		if p.IsPlaceholder() || p.Start < j.log.LocalStart() || p.End > j.log.HighWatermark() ||
			j.log.EpochAt(p.End-1) != files.EpochAt(c.Epochs, p.End-1) {
			continue
		}
		d, err := j.prepareDataObject(ctx, dataObjectSpec{p.Name, p.Start, p.End, p.Bytes, math.MaxInt}, nil)
		if err != nil {
			return repaired, err
		} else if d == nil {
			continue
		}
		d.UploadedMillis, d.Merges = p.UploadedMillis, p.Merges
		if d.DataObject != p {
			d.batches.Release()
			continue
		}
		if err := j.putDataObject(ctx, d); err != nil {
			return repaired, err
		}
		repaired = append(repaired, p.Name)
	}
	return repaired, nil
}

// replaceLost uploads those records of the job's lost data objects that the log has, and lists the
// new objects in c.
func (j *job) replaceLost(ctx context.Context, c *archive.Catalog) error {
	for _, lost := range j.lost {
		i, from := c.FindByOffset(lost.Start), j.FirstRepairableOffset(lost)
		if i == len(c.DataObjects) || c.DataObjects[i].Name != lost.Name || from == lost.End {
			continue
		}
		var dataObjects []archive.DataObject
		if from > max(lost.Start, j.Start) { // the log does not have the first offsets of a placeholder
			dataObjects = append(dataObjects, c.DataObjects[i])
			dataObjects[0].End = from
		}
		for from < lost.End {
			d, err := j.prepareDataObject(ctx, j.newSpec(from, lost.End, math.MaxInt), nil)
			if err != nil {
				return err
			} else if d == nil {
				break
			}
			if err := j.putDataObject(ctx, d); err != nil {
				return err
			}
			dataObjects, from = append(dataObjects, d.DataObject), d.End
		}
		c.DataObjects = slices.Replace(c.DataObjects, i, i+1, dataObjects...)
	}
	return nil
}
