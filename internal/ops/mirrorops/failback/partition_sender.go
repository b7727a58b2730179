// Package failback implements the failback of a mirror (`kctl mirror back`): it sends the records
// that were written since a cutover or a failover back to the old source cluster, together with the
// groups' offsets. Job runs the steps, and a PartitionSender sends the records of one partition.
//
// The source assigns its own offsets to the records, so after being killed at any point, the job
// must be able to determine which records have arrived. Counting them is not enough, because each
// local replica is compacted differently. Instead, a failback checkpoint is stored in the mirror
// before each batch is sent. It records the batch's local offset range and the source's end offset.
// If the source still ends there, the range must be sent; otherwise it has arrived.
//
// A killed run may leave a request in flight, and two runs may overlap. All runs therefore act as
// one idempotent producer: the checkpoint also holds the producer id and the sequence number, and
// the source accepts only one batch for each checkpoint.
package failback

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// TargetPartition is the source's partition.
type TargetPartition interface {
	rawlog.Log
	Append(ctx context.Context, b batch.Batch) (base int64, err error)
}

// CheckpointStore is a compare-and-swap of the checkpoint: it stores next if the stored checkpoint
// equals prev. It returns the checkpoint that is stored afterwards.
type CheckpointStore func(ctx context.Context, prev, next kctlmsg.FailbackCheckpoint) (kctlmsg.FailbackCheckpoint, error)

// PartitionSender sends the new records of one partition back to the old source. The local log must be
// read-only.
type PartitionSender struct {
	Local         rawlog.Log
	Source        TargetPartition
	CutoverOffset int64 // the offset at which mirroring ended
	// Mark is the checkpoint that is stored in the mirror. Before the first batch, its To is 0.
	Mark       kctlmsg.FailbackCheckpoint
	StoreMark  CheckpointStore
	ProducerID int64 // from the source, for the first checkpoint
	BatchBytes int   // before compression; a larger record is sent alone
	// OtherRunTimeout is how long to wait for a batch that another run has sent to appear at the source.
	OtherRunTimeout time.Duration
	// Compacted makes Send compare the keys, and recreate the tombstones that compaction has
	// removed from the local log, with the timestamp NowMs.
	Compacted bool
	NowMs     int64

	at               position
	keyBytes         int     // the memory for comparing keys
	tombstoneOffsets []int64 // the local offsets that this run has given to such tombstones, in order
}

// position records up to which offset a partition's records have arrived at the source.
type position struct {
	local, source   int64 // the next offset on each side
	epoch, sequence int32
	// until is the end of a batch that the checkpoint announces, but that has not arrived at the
	// source. The batch begins at the offset local. until is 0 if there is no such batch.
	until int64
}

// errConcurrentRun means that another run of the job has meanwhile stored a checkpoint or sent a
// batch.
var errConcurrentRun = errors.New("another `kctl mirror back` is sending the same records")

// RecoverProgress determines how far earlier runs have progressed. It fails if another producer has
// written to the source.
func (p *PartitionSender) RecoverProgress(ctx context.Context) error {
	for {
		err := p.locateProgress(ctx)
		if err == nil {
			return nil
		}
		stored, readErr := p.StoreMark(ctx, p.Mark, p.Mark) // another run may have made progress
		if readErr != nil || stored == p.Mark {
			return err
		}
		p.Mark = stored
	}
}

func (p *PartitionSender) locateProgress(ctx context.Context) error {
	b, err := p.Source.Bounds(ctx)
	if err != nil {
		return operr.Wrap("the source", err)
	}
	m := p.Mark
	if m.To == 0 {
		m = kctlmsg.FailbackCheckpoint{Source: p.CutoverOffset, From: p.CutoverOffset, To: p.CutoverOffset}
	}
	if b.End < m.Source {
		return &operr.Error{
			Kind: operr.KindConflict, Text: fmt.Sprintf("the source has lost records: its end offset is %d, expected %d",
				b.End, m.Source),
		}
	}
	n, err := p.countArrived(ctx, m, b)
	if err != nil {
		return err
	}
	p.at = position{local: m.To, source: b.End, epoch: m.ProducerEpoch, sequence: addToSequence(m.Sequence, n)}
	if n == 0 && m.From < m.To {
		p.at.local, p.at.until = m.From, m.To
	}
	return nil
}

// countArrived returns how many records of the batch in the checkpoint are at the source. It is
// 0 if the batch has not arrived.
func (p *PartitionSender) countArrived(ctx context.Context, m kctlmsg.FailbackCheckpoint, source rawlog.Bounds) (int64, error) {
	if source.End == m.Source {
		return 0, nil
	}
	if m.From == m.To || source.Stable < source.End {
		return 0, otherProducerError(m.Source, source.End)
	}
	base, seen, others := m.Source, false, false
	err := rawlog.NewCursor(p.Source, m.Source, source.End).Each(ctx, func(r *rawlog.Record) {
		seen, others = true, others || r.ProducerID != m.ProducerID
		// The batch arrived just before its epoch was fenced.
		if int32(r.ProducerEpoch) < m.ProducerEpoch {
			base = r.Offset + 1
		}
	})
	n := source.End - base
	if err == nil && !seen { // retention has deleted the records; only their count is known
		var marked int64
		marked, err = countCommitted(ctx, p.Local, m.From, m.To, nil)
		others = marked != n
	}
	if err == nil && (others || n > m.To-m.From) {
		return 0, otherProducerError(m.Source, source.End)
	}
	return n, err
}

var errOtherProducer = errors.New("another producer has written to the source")

func otherProducerError(from, end int64) error {
	return &operr.Error{
		Kind: operr.KindConflict, Err: fmt.Errorf("%w, between offsets %d and %d", errOtherProducer, from, end-1),
		Advice: "stop the producer that is writing to the source. Each cluster has records that are missing from " +
			"the other, so the two logs cannot be merged in order",
	}
}

// addToSequence adds to a sequence number, which wraps to 0.
func addToSequence(sequence int32, n int64) int32 {
	return int32((int64(sequence) + n) & math.MaxInt32)
}

// Send sends the committed records below end that have not arrived. RecoverProgress must be called
// first.
func (p *PartitionSender) Send(ctx context.Context, end int64) error {
	for waited := time.Duration(0); ; {
		before := p.at
		err := p.send(ctx, end)
		if !errors.Is(err, errConcurrentRun) {
			return err
		}
		const interval = 50 * time.Millisecond
		waited += interval
		if waited > p.OtherRunTimeout || !timeutil.Sleep(ctx.Done(), interval) {
			return &operr.Error{Kind: operr.KindConflict, Err: err, Advice: "wait for the other command to finish"}
		}
		if p.Mark, err = p.StoreMark(ctx, p.Mark, p.Mark); err != nil {
			return err
		}
		if err := p.RecoverProgress(ctx); err != nil {
			return err
		}
		if p.at != before {
			waited = 0
		}
	}
}

func (p *PartitionSender) send(ctx context.Context, end int64) error {
	deleted, err := p.KeysWithRemovedTombstones(ctx, end)
	if err != nil {
		return err
	}
	out := outgoingRecords{
		in: rawlog.NewCursor(p.Local, p.at.local, end), next: p.at.local, end: end, deleted: deleted, timestamp: p.NowMs,
	}
	next, err := out.nextRecord(ctx)
	for err == nil && next != nil {
		var records []batch.Record
		codec, size := next.Codec, 0
		for err == nil && next != nil && p.fitsInBatch(next, size) {
			records, size = append(records, next.Record), size+sizeOf(next)
			next, err = out.nextRecord(ctx)
		}
		switch {
		case err != nil:
		case len(records) == 0:
			// Compaction has removed the offset range of the checkpoint from this replica. The
			// next batch gets a new producer epoch, so that the old batch cannot be mistaken for
			// it.
			p.at = position{local: p.at.until, source: p.at.source, epoch: p.at.epoch + 1}
		default:
			if err := p.sendBatch(ctx, records, codec); err != nil {
				return err
			}
		}
	}
	if err != nil {
		return err
	}
	if len(out.deleted) > 0 {
		return unsentTombstonesError(out.deleted)
	}
	p.tombstoneOffsets = append(p.tombstoneOffsets, out.tombstoneOffsets...)
	return nil
}

// Finish stores a checkpoint with the source's exact end offset, once Send is done. The checkpoint
// of a batch with offset gaps does not determine it, and the brokers need it to detect other
// producers at the source.
func (p *PartitionSender) Finish(ctx context.Context) (err error) {
	m := p.Mark
	if m.To == 0 || p.at.until != 0 || m.Source+m.To-m.From == p.at.source {
		return nil
	}
	m.Source, m.From, m.To = p.at.source, p.at.local, p.at.local
	m.ProducerEpoch, m.Sequence = p.at.epoch, p.at.sequence
	p.Mark, err = p.StoreMark(ctx, p.Mark, m)
	return err
}

func nextCommitted(ctx context.Context, in *rawlog.Cursor) (*rawlog.Record, error) {
	for {
		if r, err := in.Next(ctx); r == nil || r.Committed() {
			return r, err
		}
	}
}

// fitsInBatch reports whether a record can be added to a batch that has size bytes so far. The
// offset range of a stored checkpoint is always sent as exactly one batch, because an earlier
// batch for that range may still arrive in its place.
func (p *PartitionSender) fitsInBatch(r *rawlog.Record, size int) bool {
	if p.at.until != 0 {
		return r.Offset < p.at.until
	}
	return size == 0 || size+sizeOf(r) <= p.BatchBytes
}

// sizeOf bounds the bytes of a record in a batch.
func sizeOf(r *rawlog.Record) int {
	const recordOverhead, headerOverhead = 36, 10
	size := recordOverhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += headerOverhead + len(h.Key) + len(h.Value)
	}
	return size
}

func (p *PartitionSender) sendBatch(ctx context.Context, records []batch.Record, codec batch.Codec) error {
	m := p.Mark
	if m.To == 0 {
		m.ProducerID = p.ProducerID
	}
	m.Source, m.ProducerEpoch, m.Sequence = p.at.source, p.at.epoch, p.at.sequence
	m.From, m.To = p.at.local, max(p.at.until, records[len(records)-1].Offset+1)
	base, err := p.storeMarkAndAppend(ctx, m, records, codec)
	if errors.Is(err, kerr.UnknownProducerID) {
		// Before Kafka 2.5, a producer whose records were deleted must begin again at 0 (KIP-360).
		m.Sequence = 0
		base, err = p.storeMarkAndAppend(ctx, m, records, codec)
	}
	n := int64(len(records))
	switch {
	case errors.Is(err, kerr.OutOfOrderSequenceNumber) || errors.Is(err, kerr.DuplicateSequenceNumber) ||
		errors.Is(err, kerr.InvalidProducerEpoch):
		return fmt.Errorf("%w: %w", errConcurrentRun, err)
	case err != nil:
		return operr.Wrap(fmt.Sprintf("failed to send the records at offsets %d to %d", m.From, m.To-1), err)
	case base != m.Source && m.ProducerEpoch > 0 && m.Sequence == 0:
		return errConcurrentRun // perhaps the other run's batch is the one that this run meant to fence
	case base != m.Source:
		return otherProducerError(m.Source, base+n)
	}
	p.at = position{local: m.To, source: m.Source + n, epoch: m.ProducerEpoch, sequence: addToSequence(m.Sequence, n)}
	return nil
}

func (p *PartitionSender) storeMarkAndAppend(ctx context.Context, m kctlmsg.FailbackCheckpoint, records []batch.Record,
	codec batch.Codec,
) (base int64, err error) {
	if m != p.Mark {
		stored, err := p.StoreMark(ctx, p.Mark, m)
		if err != nil {
			return 0, err
		}
		p.Mark = stored
		if stored != m {
			return 0, errConcurrentRun
		}
	}
	w := batch.NewBuilder(batch.BuilderOptions{
		Codec: codec, LeaderEpoch: -1, HasProducer: true,
		ProducerID: m.ProducerID, ProducerEpoch: int16(m.ProducerEpoch), BaseSequence: m.Sequence,
	})
	for _, r := range records {
		_ = w.Append(r) // Build returns the first error
	}
	b, err := w.Build()
	if err != nil {
		return 0, err
	}
	return p.Source.Append(ctx, b)
}

// SentRecords returns how many records the source has received from all runs.
func (p *PartitionSender) SentRecords() int64 { return p.at.source - p.CutoverOffset }

// OffsetDelta returns the last record's local offset minus its offset at the source. If that is 0,
// every record has the same offset in both clusters.
func (p *PartitionSender) OffsetDelta() int64 { return p.at.local - p.at.source }

// TranslateOffsets maps the local offsets of groups to the source's offsets, once Send is done. The
// result is not exact if this replica has other records than the replica from which they were sent.
// Groups then read some records again, and skip none.
func (p *PartitionSender) TranslateOffsets(ctx context.Context, offsets []int64) (to map[int64]int64, exact bool, err error) {
	to = map[int64]int64{}
	var within []int64
	for _, o := range slices.Sorted(slices.Values(offsets)) {
		switch {
		case o >= p.at.local:
			to[o] = p.at.source
		case o <= p.CutoverOffset || p.OffsetDelta() == 0:
			to[o] = o
		default:
			within = append(within, o)
		}
	}
	if len(within) == 0 {
		return to, true, nil
	}
	next, left := p.CutoverOffset, within
	n, err := countCommitted(ctx, p.Local, p.CutoverOffset, p.at.local, func(offset int64) {
		for ; len(left) > 0 && left[0] <= offset; left = left[1:] {
			to[left[0]] = next
		}
		next++
	})
	for _, o := range left {
		to[o] = next
	}
	exact = n+int64(len(p.tombstoneOffsets)) == p.SentRecords()
	for _, o := range slices.Compact(within) {
		tombstones, _ := slices.BinarySearch(p.tombstoneOffsets, o)
		to[o] += int64(tombstones)
		if !exact {
			to[o] = max(p.CutoverOffset, o-p.OffsetDelta())
		}
	}
	return to, exact, err
}

// countCommitted counts the committed records of a range, and passes their offsets to visit, if
// any.
func countCommitted(ctx context.Context, log rawlog.Log, from, end int64, visit func(int64)) (n int64, err error) {
	err = rawlog.NewCursor(log, from, end).Each(ctx, func(r *rawlog.Record) {
		if !r.Committed() {
			return
		}
		n++
		if visit != nil {
			visit(r.Offset)
		}
	})
	return n, err
}
