package remote

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/files"
)

const (
	// errorInterval is the least time between the start of a load and the report of its error. The
	// delay keeps clients from retrying in a tight loop. Each error also makes the fetch return
	// early for all its other partitions.
	errorInterval = time.Second
	warnInterval  = time.Minute
	txnBytes      = 24 // the size of a files.AbortedTxn in memory
)

// errSuperseded ends a load that is no longer needed, or a read-ahead for which the cache has no
// room. Readers that wait for the load repeat their read.
var errSuperseded = errors.New("the load of archived records is no longer needed")

func errGap(end, localStart int64) error {
	return fmt.Errorf("records are missing: the data in the object store ends at offset %d, but the local log "+
		"starts at offset %d", end, localStart)
}

// loadResult is the result of loading batches from the object store. Its fields are copied to the
// cached span.
type loadResult struct {
	batches []byte
	aborted []files.AbortedTxn
	through int64
}

// load reads a span's batches from the object store, and wakes the readers that wait for them. The
// span was started for the offset from.
func (r *Reader) load(ctx context.Context, s *span, from int64) {
	if s.ended.Err() != nil {
		return
	}
	began := time.Now()
	var got loadResult
	c, old, err := r.catalog(ctx, s.id, s.localStart)
	if err == nil {
		got, err = r.loadFrom(ctx, c, s, from)
	}
	retry := r.dropStaleCatalog(s.id, old, err)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case s.dropped:
	case err == nil:
		pinned := pinTime
		if time.Since(s.used) > pinTime {
			// No reader has asked for these batches for a long time, so protect them from eviction
			// only briefly. A fetch that still waits for them will read them immediately.
			pinned = shortPinTime
		}
		s.batches, s.aborted, s.through = &got.batches, got.aborted, got.through
		r.spanCache.markLoaded(&s.entry, int64(cap(got.batches)+txnBytes*cap(got.aborted)), pinned)
	case retry || !s.wanted || errors.Is(err, errSuperseded) || ctx.Err() != nil:
		r.dropLocked(s)
	default:
		r.failLocked(s, err, errorInterval+rand.N(errorInterval/4)-time.Since(began))
	}
}

// failLocked records that a span's load has failed. After the delay, the span's next reader gets
// the error.
func (r *Reader) failLocked(s *span, err error, delay time.Duration) {
	r.metrics.failures.Inc()
	if r.o.Failures != nil {
		// A successful read of other offsets does not show that these offsets are readable again. So no
		// success clears the reported failure; it only expires.
		r.o.Failures.Report(taskhealth.Task{
			Kind: taskhealth.KindArchiveReads, Topic: r.o.Topic(s.id.Topic), Partition: s.id.Partition,
			Grace: taskhealth.FailoverGrace, Expiry: taskhealth.RetryExpiry,
		}, fmt.Errorf("offset %d: %w", s.from, err))
	}
	if time.Since(r.warned) >= warnInterval {
		r.warned = time.Now()
		r.o.Logger.Error("failed to read records from the object store; consumers will retry",
			"topic_id", s.id.Topic.String(), "partition", s.id.Partition, "offset", s.from, "err", err)
	}
	r.spanCache.resize(&s.entry, 0)
	timeutil.Wake(r.spanCache.freed)
	time.AfterFunc(delay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		s.err = err
		if !s.dropped {
			r.spanCache.markLoaded(&s.entry, 0, shortPinTime)
		}
	})
}

func (r *Reader) loadFrom(ctx context.Context, c *archive.Catalog, s *span, from int64) (got loadResult, err error) {
	if from < c.Start || from >= c.End {
		return got, fmt.Errorf("the object store contains offsets %d to %d, but not offset %d", c.Start, c.End-1, from)
	}
	i := c.FindByOffset(from)
	if i == len(c.DataObjects) {
		r.setRange(s, []archive.Block{{Start: from, End: c.End, Bytes: 1}})
		return loadResult{through: math.MaxInt64}, nil
	}
	obj := c.DataObjects[i]
	blocks, whole, err := r.chooseBlocks(ctx, s, obj, from)
	if err != nil {
		return got, err
	}
	start, end := blocks[0].Start, blocks[len(blocks)-1].End
	got.through = c.End
	if end <= c.StableOffset {
		got.through = math.MaxInt64
	} else if c.End < s.localStart {
		return got, errGap(c.End, s.localStart)
	}
	for p := range c.ObjectsWithAbortedTxns(start, end) {
		index, err := r.index(ctx, s.id, p)
		if err != nil {
			return got, err
		}
		got.aborted = appendOverlappingTxns(got.aborted, index.Aborted, start, end)
	}
	_, size := storereader.LeadingBlocks(blocks, math.MaxInt64)
	if err := r.reserveMemory(ctx, s, size+txnBytes*int64(cap(got.aborted))); err != nil {
		return got, err
	}
	if err := r.rate.Wait(ctx, size); err != nil {
		return got, err
	}
	if whole {
		got.batches, err = r.partition(s.id.PartitionID).ReadDataObject(ctx, obj)
	} else {
		got.batches, err = r.partition(s.id.PartitionID).ReadBlocks(ctx, obj, blocks, nil)
	}
	r.metrics.loadedBytes.Add(float64(len(got.batches)))
	return got, r.reportIfLost(archive.KindDataObject, s.id.PartitionID, obj.Name, err)
}

// chooseBlocks chooses which blocks of a data object a span loads, and sets the span's range. A
// small object is treated as one block and read completely. That saves the request for its index,
// and lets read-ahead proceed to the next object immediately.
func (r *Reader) chooseBlocks(ctx context.Context, s *span, obj archive.DataObject, from int64,
) (blocks []archive.Block, whole bool, err error) {
	r.mu.Lock()
	limit := int64(archive.MaxBlockBytes)
	if s.window > 0 {
		limit = rangeBytes
	}
	r.mu.Unlock()
	limit = min(limit, r.spanCache.size/8)
	blocks = []archive.Block{{Start: obj.Start, End: obj.End, Bytes: obj.ObjectBytes()}}
	if whole = obj.ObjectBytes() <= limit; !whole {
		index, err := r.index(ctx, s.id, obj)
		if err != nil {
			return nil, false, err
		}
		blocks, _ = storereader.LeadingBlocks(index.Blocks[index.FindBlock(from):], limit)
	}
	if blocks = r.setRange(s, blocks); blocks == nil {
		return nil, false, errSuperseded
	}
	return blocks, whole, nil
}

// reserveMemory reserves room in the cache for a span. If a reader waits for the span, it waits for
// room. A read-ahead takes only spare room, and is abandoned if there is none.
func (r *Reader) reserveMemory(ctx context.Context, s *span, size int64) error {
	r.mu.Lock()
	wanted := s.wanted
	taken := !wanted && r.spanCache.hasSpare(size) && r.spanCache.tryReserve(&s.entry, size) == 0
	r.mu.Unlock()
	switch {
	case wanted:
		return r.spanCache.reserve(ctx, &s.entry, size)
	case !taken:
		return errSuperseded
	}
	return nil
}
