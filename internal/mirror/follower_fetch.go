package mirror

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// FetchResponse is the source's response to a fetch, for one partition. After any error other than
// OFFSET_OUT_OF_RANGE, the caller calls ScheduleDivergenceCheck instead of HandleFetch.
type FetchResponse struct {
	Request    FollowerRequest
	OutOfRange bool
	Start, End int64  // the source's log start and high watermark
	Records    []byte // the last batch may be incomplete
	// Conclusive indicates that the fetch included no other partition, was not throttled and needed
	// no tiered storage, and that the source does return the partition's earlier records. A broker
	// then sends at least one batch if it has one (KIP-74), so an empty response means that there
	// are no records.
	Conclusive bool
}

// HandleFetch processes the source's response to a fetch, and returns the resulting step. It
// ignores the response to an outdated request.
func (f *Follower) HandleFetch(now time.Time, r FetchResponse, local LocalLog) FollowerStep {
	log := local.State()
	if r.Request != f.NextRequest(log) {
		return FollowerStep{}
	}
	if r.OutOfRange { // the next check finds out whether the offset was too low or too high
		f.ScheduleDivergenceCheck()
		f.outOfRangeAt = r.Request.From
		return FollowerStep{}
	}
	// Compaction in Kafka before 3.9 can remove the last batches of a log (KAFKA-17076), so the
	// source may have no batch from the fetch offset up to emptyTo. An empty response is evidence
	// of that only for a compacted log: in a tiered log, a remote read may have timed out instead.
	emptyTo := r.Request.From
	if r.Conclusive && log.Compacted && len(r.Records) == 0 {
		emptyTo = min(f.source.end, r.End)
	}
	f.noteSourceOffsets(now, r.Start, r.End, log)
	if s := f.verifyFillers(r, log, local); s.Failure != nil || s.Wait != nil {
		return s
	}
	if f.phase == comparing {
		s := f.compareLastRecord(r, emptyTo, log, local)
		if f.phase == comparing {
			return s
		}
	}
	a := f.newFetchedBatches(log, r.End)
	err := a.addBatches(r.Records)
	if emptyTo > max(r.Request.From, log.End) {
		a.fill(emptyTo)
		f.filledFrom = min(f.filledFrom, log.End)
	}
	s := f.appendStep(now, &a, log, local)
	if err != nil {
		f.ScheduleDivergenceCheck()
		s.Wait = fmt.Errorf("cannot copy the source's records starting at offset %d: %w", a.next, err)
	}
	return s
}

// appendStep returns the step that appends the collected batches. If they contain a gap, further
// checks are needed; see follower_gaps.go and follower_txns.go.
func (f *Follower) appendStep(now time.Time, a *fetchedBatches, log LogState, local LocalLog) FollowerStep {
	if len(a.out) == 0 {
		return FollowerStep{}
	}
	s := FollowerStep{Batches: a.out, Epoch: a.epoch, Missed: max(0, f.checkedStart-max(log.End, f.initialStart))}
	if log.Start == log.End {
		f.gaps.emptyAt = now
	}
	if a.gaps {
		if !f.onlyHiddenOffsets(now, a, log) && !f.noteGap(now, a.trimmed, log, local) {
			return FollowerStep{Wait: errRiskNotStored}
		}
		var err error
		if s.OpenTxns, err = f.checkOpenTxns(now, a.out, a.trimmed, log, local); err != nil {
			return FollowerStep{Wait: err}
		}
	}
	f.noteTxnBatches(now, a.out)
	f.source.newest = max(f.source.newest, a.newest)
	return s
}

// fetchedBatches collects the batches of one fetch response that continue the local log.
//
// Batches are copied byte for byte, with their offsets, leader epochs and producer ids, so the
// result is usually a slice of the response. Bytes are copied only to convert an old message
// format, to drop the part of a batch that the log already has, or to put an empty batch in place
// of offsets that the source has deleted. Each batch is validated first, because its checksum
// covers neither its offset nor its leader epoch.
type fetchedBatches struct {
	next        int64 // the offset that follows the collected batches
	epoch       int32 // the last batch's leader epoch, also given to converted messages
	sourceStart int64
	sourceEnd   int64
	sourceEpoch int32

	out     []byte
	owned   bool  // out is a copy, and not a slice of the response
	gaps    bool  // some offset among the collected batches has no record
	trimmed bool  // the source's log start has passed the first offset without a record
	newest  int64 // the largest timestamp among the collected batches
}

func (f *Follower) newFetchedBatches(log LogState, sourceEnd int64) fetchedBatches {
	return fetchedBatches{
		next: log.End, epoch: max(log.LastEpoch, 0), sourceStart: f.checkedStart, sourceEnd: sourceEnd,
		sourceEpoch: f.sourceEpoch,
	}
}

// addBatches adds the complete batches of p. It stops with an error at the first invalid batch.
func (a *fetchedBatches) addBatches(p []byte) error {
	for {
		b, rest, converted, err := nextBatch(p, a.next)
		switch {
		case errors.Is(err, batch.ErrTruncated):
			return nil
		case err != nil:
			return err
		case b == nil || b.NextOffset() <= a.next && len(a.out) == 0: // the local log already has this batch
		default:
			if err := a.add(b, p, converted); err != nil {
				return err
			}
		}
		p = rest
	}
}

// nextBatch returns the first batch of p, with its checksum verified, and the rest of p. Messages
// of formats 0 and 1 are converted into a batch, without those below the offset from.
func nextBatch(p []byte, from int64) (b batch.Batch, rest []byte, converted bool, err error) {
	if batch.IsLegacy(p) {
		b, rest, err = batch.UpConvert(p, from)
		return b, rest, true, err
	}
	if b, rest, err = batch.SplitFirst(p); err == nil {
		err = b.Check()
	}
	return b, rest, false, err
}

// add validates the offsets and the leader epoch of b, which no checksum covers, and appends b to
// the collected batches. Unless b was converted, it is the first batch of p.
func (a *fetchedBatches) add(b batch.Batch, p []byte, converted bool) (err error) {
	if converted {
		b.SetLeaderEpoch(a.epoch)
	}
	switch epoch := b.LeaderEpoch(); {
	case b.BaseOffset() >= a.sourceEnd || b.LastOffsetDelta() < 0 || b.BaseOffset() < a.next && len(a.out) > 0:
		return fmt.Errorf("invalid offsets: a batch has offsets %d to %d, but the source's end offset is %d",
			b.BaseOffset(), b.LastOffset(), a.sourceEnd)
	case epoch >= 0 && epoch < a.epoch, a.sourceEpoch >= 0 && epoch > a.sourceEpoch:
		return fmt.Errorf("a batch has leader epoch %d, which is not between the last copied epoch %d and the "+
			"source's epoch %d",
			epoch, a.epoch, a.sourceEpoch)
	}
	// The source's new leader may have other batch boundaries, and its log may start inside b.
	if from := max(a.next, min(a.sourceStart, b.LastOffset())); b.BaseOffset() < from {
		if b, err = batch.SliceFromOffset(b, from); err != nil {
			return err
		}
		converted = true
	}
	// The source has deleted the offsets before b. An empty batch takes their place, so that a replica
	// here drops what it has at those offsets.
	if a.next < min(a.sourceStart, b.BaseOffset()) {
		a.fill(b.BaseOffset())
	}
	switch {
	case a.owned:
		a.out = append(a.out, b...)
	case converted:
		a.out, a.owned = append(bytes.Clone(a.out), b...), true
	case len(a.out) == 0:
		a.out = p[:len(b)]
	default:
		a.out = a.out[:len(a.out)+len(b)]
	}
	a.gaps = a.gaps || int64(b.RecordCount()) != b.NextOffset()-a.next
	a.next, a.epoch, a.newest = b.NextOffset(), max(a.epoch, b.LeaderEpoch()), max(a.newest, b.MaxTimestamp())
	return nil
}

// fill starts the collected batches with a filler: an empty batch that covers the missing offsets,
// up to the offset to. The source no longer has records at those offsets.
func (a *fetchedBatches) fill(to int64) {
	a.trimmed = a.next < a.sourceStart
	a.out, a.owned, a.next, a.gaps = batch.NewGapFiller(a.next, to, a.epoch), true, to, true
}

// compareLastRecord checks the local log's last record against the record at the same offset in the
// response. If they differ, the partition fails. If the source has sent nothing yet, the comparison
// is repeated with the next response. Otherwise copying begins.
func (f *Follower) compareLastRecord(r FetchResponse, emptyTo int64, log LogState, local LocalLog) FollowerStep {
	at := r.Request.From
	theirs, _, _, err := nextBatch(r.Records, at)
	if errors.Is(err, batch.ErrTruncated) {
		if emptyTo > at {
			f.phase = copying
		}
		return FollowerStep{}
	}
	if err == nil && theirs != nil && f.search.suspectedAt >= 0 && theirs.LeaderEpoch() < log.LastEpoch {
		return diverged(f.search.suspectedAt, log, replacedFrom, f.search.suspectedAt)
	}
	var ours batch.Batch
	if err == nil {
		ours, err = local.Last()
	}
	same := true
	if err == nil && theirs != nil {
		same, err = sameRecord(ours, theirs, at)
	}
	switch {
	case err != nil:
		return FollowerStep{Wait: fmt.Errorf("failed to compare offset %d with the source: %w", at, err)}
	case !same: // it is unknown where the difference begins
		return divergedWithin(r.Start, local, "the source has another record at offset %d", at)
	}
	f.phase = copying
	return FollowerStep{}
}

// sameRecord returns false if both batches have a record at the offset and the two records differ.
// A missing record is no difference, because either cluster may have compacted it away.
func sameRecord(ours, theirs batch.Batch, offset int64) (bool, error) {
	sameEpoch := theirs.LeaderEpoch() < 0 || ours.LeaderEpoch() == theirs.LeaderEpoch()
	if sameEpoch && ours.BaseOffset() == theirs.BaseOffset() && ours.CRC() == theirs.CRC() {
		return true, nil
	}
	a, errOurs := fingerprintAt(ours, offset)
	b, errTheirs := fingerprintAt(theirs, offset)
	if err := cmp.Or(errOurs, errTheirs); err != nil || a == nil || b == nil {
		return true, err
	}
	return *a == *b && sameEpoch, nil
}

// fingerprint contains enough of a record to distinguish it from another record at the same offset.
type fingerprint struct {
	timestamp int64
	key       string
	valueSum  uint32
}

func fingerprintAt(b batch.Batch, offset int64) (*fingerprint, error) {
	r := batch.NewReader(0)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return nil, err
	}
	for r.NextWithSizeLimit(batch.MaxUnchunkedRecordBytes) {
		if rec := r.Record(); rec.Offset == offset {
			return &fingerprint{rec.Timestamp, string(rec.Key), r.ValueCRC()}, nil
		}
	}
	return nil, r.Err()
}
