package upload

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// A data object is never held in memory, because data objects are large and several are uploaded
// concurrently. Its part of the segment file is read more than once instead. The first pass
// verifies each batch's checksum and builds the index, so disk corruption does not reach the object
// store. The upload then streams the same bytes from the file. It compares their checksum with that
// of the first pass, and fails before its last bytes are sent if they differ (checkedReader).

// pendingDataObject is a data object that is verified and not yet uploaded. It holds a segment's
// file open.
type pendingDataObject struct {
	archive.DataObject
	batches dataObjectReader
	sum     uint32 // the CRC-32C of all the object's batches
	index   []byte
}

// writeDataObjects uploads the data objects that the job's plan requires, and returns the offset
// that it has reached. It also replays their batches into the producer state, unless producers is
// nil.
func (j *job) writeDataObjects(ctx context.Context, producers *producer.State) (int64, error) {
	at, segments := j.plan.From, j.SegmentsPerDataObject()
	if j.plan.FullLog { // this covers more than the pending segments, and is replaced as a whole
		segments = math.MaxInt
	}
	for at < j.plan.End && (j.plan.FullLog || len(j.dataObjects) < maxDataObjects) {
		if at >= j.plan.Due { // beyond the offset Due, only objects of full size are uploaded
			spans, err := spansOf(j.log, at, j.plan.End)
			if err != nil || len(spans) == 0 || spans[0].Bytes < j.DataObjectBytes {
				// Too few records are left to fill an object, or none if they have been deleted.
				return at, err
			}
		}
		d, err := j.prepareDataObject(ctx, j.newSpec(at, j.plan.End, segments), producers)
		if err != nil {
			return at, err
		}
		if d == nil { // compaction has removed all remaining records
			return j.plan.End, nil
		}
		if err := j.putDataObject(ctx, d); err != nil {
			return at, err
		}
		j.dataObjects, at = append(j.dataObjects, d.DataObject), d.End
	}
	return at, nil
}

// dataObjectSpec selects the batches of a data object: those of the offsets [from, before), up to a
// size of maxBytes and the given number of segments.
type dataObjectSpec struct {
	name         metadata.ObjectName
	from, before int64
	maxBytes     int64
	segments     int
}

func (j *job) newSpec(from, before int64, segments int) dataObjectSpec {
	return dataObjectSpec{j.newName(), from, before, j.DataObjectBytes, segments}
}

// prepareDataObject reads and verifies the batches of a data object, and builds its index. It
// returns nil if the object would have no batch.
func (j *job) prepareDataObject(ctx context.Context, q dataObjectSpec, producers *producer.State) (*pendingDataObject, error) {
	if err := j.u.verifying.Acquire(ctx); err != nil {
		return nil, err
	}
	defer j.u.verifying.Release()
	reservation, err := j.u.o.Memory.Reading.Reserve(ctx, j.part.BatchRules().MaxBytes)
	if err != nil {
		return nil, err
	}
	defer reservation.Release()

	d, w := &pendingDataObject{batches: dataObjectReader{log: j.log}}, archive.DataObjectBuilder{BlockBytes: j.u.o.Config.BlockBytes}
	now, table, end := j.u.o.Wall().UnixMilli(), crc32.MakeTable(crc32.Castagnoli), q.from
	visit := func(b batch.Batch) error {
		d.sum, end = crc32.Update(d.sum, table, b), b.NextOffset()
		if producers != nil {
			w.ApplyToProducerState(producers, b, now)
		}
		return errors.Join(w.Add(b), ctx.Err())
	}
	for more := true; more; more = more && len(d.batches.parts) < q.segments && w.Bytes() < q.maxBytes {
		o := commitlog.ReadOptions{From: end, Before: q.before, MaxBytes: int(q.maxBytes - w.Bytes())}
		if more, err = d.batches.add(o, visit); err != nil {
			d.batches.Release()
			return nil, err
		}
		more = more && end < q.before
	}
	if w.Bytes() == 0 {
		return nil, nil
	}
	aborted, err := j.log.AbortedTxns(q.from, end)
	if err == nil && j.log.LocalStart() > q.from {
		// The segment may have been deleted before its aborted transactions were read.
		err = errSuperseded
	}
	if err != nil {
		d.batches.Release()
		return nil, err
	}
	aborted = slices.DeleteFunc(aborted, func(a files.AbortedTxn) bool { return a.Last >= end })
	d.DataObject, d.index = w.Finish(j.id, q.name, aborted)
	d.UploadedMillis = j.uploadTime(d.DataObject, now)
	return d, nil
}

// uploadTime returns the upload time to record for a data object. Retention uses that time in place
// of timestamps in the future, so a clock that is behind would make the object expire early. The
// result is therefore never older than the object's segments.
func (j *job) uploadTime(p archive.DataObject, now int64) int64 {
	if p.MaxMillis >= 0 && p.MaxMillis <= now {
		return now
	}
	spans, err := spansOf(j.log, p.Start, p.End)
	if err != nil {
		return max(now, p.MaxMillis)
	}
	for _, s := range spans {
		now = max(now, s.TimestampMillis)
	}
	return now
}

// putDataObject uploads a prepared data object, and releases its segment file.
func (j *job) putDataObject(ctx context.Context, d *pendingDataObject) error {
	defer d.batches.Release()
	if err := j.u.rate.Wait(ctx, d.ObjectBytes()); err != nil {
		return err
	}
	body := objstore.Body{Size: d.ObjectBytes(), Open: func() io.Reader {
		batches := &checkedReader{r: io.NewSectionReader(&d.batches, 0, d.Bytes), want: d.sum}
		return io.MultiReader(batches, bytes.NewReader(d.index))
	}}
	err := j.u.o.Store.Put(ctx, archive.DataObjectKey(j.id, d.Name), body)
	if err == nil {
		j.wrote = true
		j.u.metrics.dataObjects.Inc()
	}
	return err
}

// checkedReader returns an error in place of io.EOF unless the bytes that it has read have the
// checksum want. The upload must hold exactly the verified bytes, because the local segment may be
// deleted afterwards.
type checkedReader struct {
	r         io.Reader
	sum, want uint32
}

func (s *checkedReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.sum = crc32.Update(s.sum, crc32.MakeTable(crc32.Castagnoli), p[:n])
	if err == io.EOF && s.sum != s.want {
		err = errors.New("checksum mismatch: the segment data read for the upload changed after it was verified")
	}
	return n, err
}

// mergeSmallDataObjects uploads runs of small data objects again, each run as one object, and
// replaces the runs in the catalog c.
func (j *job) mergeSmallDataObjects(ctx context.Context, c *archive.Catalog) error {
	from := max(j.log.LocalStart(), j.log.Compactor().CompactedUpTo())
	if len(c.DataObjects) < archive.DataObjectsPerMerge || from >= c.End {
		return nil
	}
	segments, err := spansOf(j.log, from, c.End)
	if err != nil {
		return err
	}
	for range maxDataObjects {
		first, ok := c.FindMergeableObjects(segments, j.DataObjectBytes)
		if !ok {
			break
		}
		d, err := j.prepareDataObject(ctx, j.newSpec(c.DataObjects[first].Start, c.DataObjects[first+archive.DataObjectsPerMerge-1].End, 1), nil)
		if err != nil || d == nil {
			// The records may have been deleted or compacted meanwhile. Merging is optional, so
			// that is no error.
			break
		}
		if !c.ReplaceWithMerged(first, d.DataObject) {
			d.batches.Release()
			break
		}
		if err := j.putDataObject(ctx, d); err != nil {
			return err
		}
		j.u.metrics.merges.Inc()
	}
	return nil
}

// continueProducers returns the previous catalog's producer state, into which the new batches are
// replayed. It returns nil if the new batches do not directly continue that state. A transaction
// that is open in it might then never end, because its marker may be compacted away or lost.
func (j *job) continueProducers(previous *archive.Catalog) *producer.State {
	if j.plan.Reset || j.LossAccepted || j.log.Compactor().CompactedUpTo() > j.plan.From {
		return nil
	}
	ps, _, ok := producer.DecodeSnapshot(previous.Producers, math.MaxInt)
	if ok {
		ps.BackfillLeaderEpoch(func() int32 { return files.EpochAt(previous.Epochs, previous.End-1) })
	}
	return ps
}

// setProducers stores in the catalog c the producer state at its end offset. If ps is nil, that
// state is rebuilt from the log.
func (j *job) setProducers(c *archive.Catalog, ps *producer.State) (err error) {
	if ps == nil {
		if ps, err = j.log.ProducerStateAt(c.End); err != nil {
			return err
		}
	}
	known := j.log.Producers()
	if err := j.log.Err(); err != nil {
		return err
	}
	ps.DropAllExcept(known)
	c.SetProducerState(ps)
	return nil
}
