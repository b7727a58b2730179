package mirror

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// FetchResponse is one partition of the source's answer to a fetch. After any error but
// OFFSET_OUT_OF_RANGE the shell calls Recheck instead.
type FetchResponse struct {
	To         Request
	OutOfRange bool
	Start, End int64  // log start and high watermark
	Records    []byte // the last batch may be cut
	// Alone says that the request named no other partition, was not throttled and needed no tiered
	// storage. A broker then sends at least one batch if it has one (KIP-74).
	Alone bool
}

// Fetched reacts to the answer to a fetch.
func (f *Follower) Fetched(now time.Time, r FetchResponse, local LocalLog) Step {
	log := local.State()
	if r.To != f.Next(log) {
		return Step{}
	}
	if r.OutOfRange { // such an answer has no offsets, so the next check must say which end it was
		f.Recheck()
		f.outOfRangeAt = r.To.From
		return Step{}
	}
	// Compaction in Kafka before 3.9 can remove the last batches of a log (KAFKA-17076). An empty
	// answer proves that only where no remote read can have timed out: compacted logs are not
	// tiered.
	emptyTo := r.To.From
	if r.Alone && log.Compacted && len(r.Records) == 0 {
		emptyTo = min(f.source.end, r.End)
	}
	f.observe(now, r.Start, r.End, log)
	if f.phase == comparing {
		s := f.compare(r, emptyTo, log, local)
		if f.phase == comparing {
			return s
		}
	}
	a := f.arrival(log, r.End)
	err := a.take(r.Records)
	if emptyTo > max(r.To.From, log.End) {
		a.fill(emptyTo)
	}
	s := f.deliver(now, &a, log, local)
	if err != nil {
		f.Recheck()
		s.Wait = fmt.Errorf("the source's records from offset %d on cannot be copied: %w", a.next, err)
	}
	return s
}

// deliver returns the step that appends a's batches, unless tombstones may be missing between them.
// The source keeps a tombstone for delete.retention.ms. So none is gone if the copy was complete
// within that time. A copy that is catching up only has to keep appending, or a large log could
// never be copied.
func (f *Follower) deliver(now time.Time, a *arrival, log LogState, local LocalLog) Step {
	if len(a.out) == 0 {
		return Step{}
	}
	if log.Compacted && log.Start < log.End && now.Sub(f.source.completeAt) > log.DeleteRetention {
		if idle := now.Sub(local.LastAppend()); idle > log.DeleteRetention {
			f.idleFor, f.tombstoneRiskBelow = idle, f.source.end // this append renews LastAppend
		}
	}
	if a.gaps && log.End < f.tombstoneRiskBelow {
		return tombstonesMissed(f.idleFor, log)
	}
	f.source.newest = max(f.source.newest, a.newest)
	return Step{Batches: a.out, Epoch: a.epoch, Missed: max(0, f.checkedStart-max(log.End, f.firstStart))}
}

func tombstonesMissed(idle time.Duration, log LogState) Step {
	return Step{Failure: &Failure{Reason: TombstonesMissed, At: log.Start, Anew: true, Text: fmt.Sprintf(
		"the source has compacted records after offset %d, and nothing was copied for %s: "+
			"that is longer than delete.retention.ms, so deleted keys may still be here",
		log.End, idle.Round(time.Millisecond))}}
}

// arrival collects the batches of one response that continue the log.
type arrival struct {
	next        int64 // the offset after out
	epoch       int32 // of the last batch; a batch without one gets it, so that replicas can compare
	sourceStart int64
	sourceEnd   int64
	sourceEpoch int32

	out    []byte
	owned  bool  // out is not a part of the response
	gaps   bool  // an offset has no record
	newest int64 // the largest timestamp
}

func (f *Follower) arrival(log LogState, sourceEnd int64) arrival {
	return arrival{
		next: log.End, epoch: max(log.LastEpoch, 0), sourceStart: f.checkedStart, sourceEnd: sourceEnd,
		sourceEpoch: f.sourceEpoch,
	}
}

// take adds the whole batches of p, up to the first that is wrong.
func (a *arrival) take(p []byte) error {
	for {
		b, rest, converted, err := nextBatch(p, a.next)
		switch {
		case errors.Is(err, batch.ErrShort):
			return nil
		case err != nil:
			return err
		case b == nil || b.NextOffset() <= a.next && len(a.out) == 0: // the log has it
		default:
			if err := a.add(b, p, converted); err != nil {
				return err
			}
		}
		p = rest
	}
}

// nextBatch cuts a verified batch off p. It converts messages of formats 0 and 1 from an offset on.
func nextBatch(p []byte, from int64) (b batch.Batch, rest []byte, converted bool, err error) {
	if batch.IsLegacy(p) {
		b, rest, err = batch.Upgrade(p, from)
		return b, rest, true, err
	}
	if b, rest, err = batch.Next(p); err == nil {
		err = b.Check()
	}
	return b, rest, false, err
}

// add appends b, which was read from the start of p. No checksum covers its offset and its epoch.
func (a *arrival) add(b batch.Batch, p []byte, converted bool) (err error) {
	if converted {
		b.SetLeaderEpoch(a.epoch)
	}
	switch epoch := b.LeaderEpoch(); {
	case b.BaseOffset() >= a.sourceEnd || b.LastOffsetDelta() < 0 || b.BaseOffset() < a.next && len(a.out) > 0:
		return fmt.Errorf("a batch has the offsets %d to %d, and the source ends at %d",
			b.BaseOffset(), b.LastOffset(), a.sourceEnd)
	case epoch >= 0 && epoch < a.epoch, a.sourceEpoch >= 0 && epoch > a.sourceEpoch:
		return fmt.Errorf("a batch has leader epoch %d, which is not between the last one, %d, and the source's, %d",
			epoch, a.epoch, a.sourceEpoch)
	}
	if b.BaseOffset() < a.next { // the source cuts its batches elsewhere since an election
		if b, err = batch.Tail(b, a.next); err != nil {
			return err
		}
		converted = true
	}
	if a.next < min(a.sourceStart, b.BaseOffset()) { // so that a replica drops what it has there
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

// fill begins with an empty batch for offsets that the source no longer has.
func (a *arrival) fill(to int64) {
	a.out, a.owned, a.next, a.gaps = batch.Empty(a.next, to, a.epoch), true, to, true
}

// compare looks for the log's last record in the response. Unless the source has another one there,
// or has not sent anything yet, copying begins.
func (f *Follower) compare(r FetchResponse, emptyTo int64, log LogState, local LocalLog) Step {
	at := r.To.From
	theirs, _, _, err := nextBatch(r.Records, at)
	if errors.Is(err, batch.ErrShort) {
		if emptyTo > at {
			f.phase = copying
		}
		return Step{}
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
		return Step{Wait: fmt.Errorf("compare offset %d with the source: %w", at, err)}
	case !same: // nothing says where the difference begins
		return diverged(r.Start, log, "the source has another record at offset %d", at)
	}
	f.phase = copying
	return Step{}
}

// sameRecord is false if both batches have a record at an offset, and the two differ. Either side
// may have compacted it away.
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

// fingerprint tells records apart.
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
	for r.NextWithin(batch.WholeRecordBytes) {
		if rec := r.Record(); rec.Offset == offset {
			return &fingerprint{rec.Timestamp, string(rec.Key), r.ValueSum()}, nil
		}
	}
	return nil, r.Err()
}
