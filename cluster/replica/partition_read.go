package replica

import (
	"cmp"
	"context"
	"errors"
	"math"
	"syscall"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/producer"
)

// Consumers see only committed records, so any replica that has them can return them without
// checking its role again, and a read usually takes no lock of the partition. The responses that
// need care are those without records. "No new records" and "out of range" may be wrong on a leader
// that was replaced, and the second makes a client reset its position. A leader therefore returns
// them only while its leadership is confirmed; see leadershipConfirmer.
//
// Records below the local log's start come from the archive. A read never waits for the object
// store, which would delay the other partitions of the same fetch. It starts a load and returns
// ReadResult.Pending instead.

// ReadRequest is one partition of a consumer's fetch request.
type ReadRequest struct {
	From          int64
	MaxBytes      int
	WholeFirst    bool                     // return the first batch even if it is larger than MaxBytes (KIP-74)
	ReadCommitted bool                     // read up to the last stable offset, and list aborted transactions
	CurrentEpoch  metadata.LeaderEpoch     // the client's leader epoch; -1 none (KIP-320)
	FetchedEpoch  metadata.LeaderEpoch     // epoch of the last record the client has; -1 none (KIP-595)
	AllowFollower bool                     // a follower may serve the read (KIP-392)
	Rack          string                   // the client's rack, if the client asks which replica to read from
	ArrivedAt     time.Time                // when the request arrived; zero: now
	LocalOnly     bool                     // the response has no more room for archived records, which take memory
	Reader        uint64                   // the client's connection; see commitlog.ReadOptions
	Replay        *commitlog.ColdReadLimit // limits local records that are not in the page cache; nil: no limit
}

// ReadResult is one partition of a fetch response. Release Slice after sending it.
type ReadResult struct {
	Slice         commitlog.Slice
	Available     int // see commitlog.Slice.AvailableBytes; also set if the first batch did not fit
	HighWatermark int64
	StableOffset  int64
	LogStart      int64
	Aborted       []files.AbortedTxn
	Diverging     *commitlog.EpochEnd // if set, the client's log diverges here, and no records are returned
	// If HasPreferred is set, no records are returned and the client should read from this replica:
	// a follower in its rack, or the leader if this follower is cut off from it.
	Preferred    metadata.BrokerID
	HasPreferred bool
	// Pending is set if the records are being loaded from the object store. Repeat the read when it
	// is done.
	Pending context.Context
}

// Read returns records below the high watermark, or below the last stable offset for
// read_committed. For an offset between that limit and the log end it returns no records and no
// error. For an offset outside the log it returns a *commitlog.OffsetRangeError. An unconfirmed
// leader returns committed records immediately, but waits as AwaitLeadershipConfirmed does before
// any other response. Read never waits for the object store.
//
// Other errors: *NotLeaderError, *files.OfflineError, *FencedEpochError, *UnknownEpochError,
// *metadata.UnknownTopicIDError, *RemoteError, *HighWatermarkBehindError from a follower that is
// behind, and *commitlog.CorruptBatchError, or *batch.CorruptError if there is no other replica.
func (p *Partition) Read(q ReadRequest) (ReadResult, error) {
	r := p.role.Load()
	if err := r.checkCanServe(q.AllowFollower); err != nil {
		return ReadResult{}, err
	}
	if err := r.checkEpoch(q.CurrentEpoch); err != nil {
		return ReadResult{}, err
	}
	if err := p.checkReadable(r); err != nil {
		return ReadResult{}, err
	}
	res := ReadResult{StableOffset: p.log.StableOffset(), HighWatermark: p.log.HighWatermark(), LogStart: p.log.Start()}
	if q.FetchedEpoch >= 0 {
		diverging, err := p.checkConsumerEpoch(r, q)
		if err != nil || diverging != nil {
			res.Diverging = diverging
			return res, err
		}
	}
	before := res.HighWatermark
	if q.ReadCommitted {
		before = res.StableOffset
	}
	if end := p.log.End(); q.From < res.LogStart || q.From > end {
		return ReadResult{}, p.outOfRangeError(r, q, end)
	}
	if q.Rack != "" && r.leads {
		if res.Preferred, res.HasPreferred = p.preferredReadReplica(q.From, q.Rack); res.HasPreferred {
			return res, nil
		}
	}
	if q.From >= before {
		if r.leads {
			if err := p.env.confirmer.awaitRead(p, r); err != nil {
				return ReadResult{}, err
			}
		} else if p.isCutOffFromLeader() {
			if q.Rack == "" || r.meta.Leader == metadata.NoBroker {
				return ReadResult{}, r.unconfirmedError()
			}
			// After an error, older versions of librdkafka would stay with this follower.
			res.Preferred, res.HasPreferred = r.meta.Leader, true
		}
		return res, nil
	}
	if err := p.readRecords(&q, before, &res); err != nil {
		if bad, ok := errors.AsType[*commitlog.CorruptBatchError](err); ok {
			p.reportLostRead(q.From, bad)
			if len(r.meta.Replicas) == 1 { // a retry cannot help, so clients must notify the application
				return ReadResult{}, &batch.CorruptError{Reason: bad.Error()}
			}
		}
		return ReadResult{}, p.handleReadError(err)
	}
	return res, nil
}

// readRecords fills res with records whose offsets are lower than the parameter before. It reads
// from the local log or else from the archive. Local retention may remove segments at any moment,
// so each result is checked against the local log start afterwards, and the read is repeated if
// necessary. An incomplete list of aborted transactions would expose their records.
func (p *Partition) readRecords(q *ReadRequest, before int64, res *ReadResult) (err error) {
	for again := true; again; {
		if q.From < p.log.LocalStart() {
			again, err = p.readArchived(q, before, res)
		} else {
			again, err = p.readLocal(q, before, res)
		}
		if again || err != nil {
			res.Slice.Release()
			res.Aborted, res.Available = nil, 0
		}
	}
	return err
}

func (p *Partition) readLocal(q *ReadRequest, before int64, res *ReadResult) (again bool, err error) {
	res.Slice, res.Available, err = p.readLogSlice(*q, before)
	if err == nil && res.Slice.Len() > 0 {
		end := p.extendToRecords(q, before, res)
		if q.ReadCommitted && end < 0 {
			end = p.log.SliceEndOffset(res.Slice, q.From, before)
		}
		if q.ReadCommitted {
			res.Aborted, err = p.log.AbortedTxns(q.From, end)
		}
	}
	return q.From < p.log.LocalStart(), err
}

// readArchived reads from the archive. If compaction has left no records at q.From, it advances
// q.From and returns true, so that the caller repeats the read.
func (p *Partition) readArchived(q *ReadRequest, before int64, res *ReadResult) (again bool, err error) {
	localStart := p.log.LocalStart()
	switch start := p.log.Start(); {
	case q.From < start:
		return false, &commitlog.OffsetRangeError{Offset: q.From, Start: start, End: p.log.End()}
	case q.LocalOnly || q.MaxBytes <= 0 && !q.WholeFirst || q.From >= before:
		return false, nil
	case p.env.remote == nil:
		return false, &RemoteError{errNoStore}
	}
	got, err := p.env.remote.Read(p.remoteLog(), RemoteReadRequest{
		From: q.From, Before: before, MaxBytes: q.MaxBytes, WholeFirst: q.WholeFirst, Reader: q.Reader,
		LocalStart: localStart, ReadCommitted: q.ReadCommitted,
	})
	if got.Lost || got.Slice.Len() > 0 {
		p.reportLostRead(q.From, err)
	}
	res.Slice, res.Pending = got.Slice, got.Pending
	if got.Pending == nil && (got.Slice.Len() > 0 || got.End <= q.From) { // loaded, even if none fitted
		res.Available = commitlog.MaxAvailableBytes
	}
	switch {
	case err != nil:
		return false, &RemoteError{err}
	case got.Slice.Len() == 0 && got.End >= before && (q.WholeFirst || q.MaxBytes >= batch.HeaderSize):
		// A consumer moves past a gap in the offsets only when it receives a batch, and no batch
		// follows this gap.
		empty := []byte(batch.NewGapFiller(q.From, before, -1))
		res.Slice, res.Available = commitlog.MemorySlice(&empty, 0, len(empty)), commitlog.MaxAvailableBytes
		return false, nil
	case got.Slice.Len() == 0:
		again = got.End > q.From
		q.From = max(q.From, got.End)
		return again, nil
	case !q.ReadCommitted:
		return false, nil
	}
	res.Aborted = got.Aborted
	if got.AbortedBelow == math.MaxInt64 {
		return false, nil
	}
	later, err := p.log.AbortedTxns(got.AbortedBelow, got.End)
	res.Aborted = append(res.Aborted, later...)
	return got.AbortedBelow < p.log.LocalStart(), err
}

// outOfRangeError returns the error for an offset outside the log. "Out of range" makes a client
// reset its position, so a follower that may be behind, or an unconfirmed leader, returns a
// retriable error instead.
func (p *Partition) outOfRangeError(r *role, q ReadRequest, end int64) error {
	switch {
	case !r.leads && q.From > end: // the client is ahead of this follower
		return &HighWatermarkBehindError{HighWatermark: p.log.HighWatermark(), EpochStart: q.From}
	case r.leads && p.env.confirmer.awaitRead(p, r) != nil, q.From > end && !p.awaitConfirmation(r, q.ArrivedAt):
		return r.unconfirmedError()
	}
	if start := p.log.Start(); 0 <= q.From && q.From < start {
		p.noteOutOfRangeRead(incomplete.Range{From: q.From, To: start})
	}
	return &commitlog.OffsetRangeError{Offset: q.From, Start: p.log.Start(), End: end}
}

// preferredReadReplica chooses the replica that a client should read from, like Kafka's
// RackAwareReplicaSelector: the in-sync follower in the client's rack that has the offset and the
// longest log. It returns false if the leader is in that rack itself, or if there is no such
// follower.
func (p *Partition) preferredReadReplica(from int64, rack string) (metadata.BrokerID, bool) {
	if !p.env.servesFromAnotherRack(rack) {
		return 0, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.lead == nil {
		return 0, false
	}
	best := replication.ReplicaState{End: -1}
	for _, f := range p.mu.lead.Replicas() {
		if f.InISR && f.End >= from && f.LogStart <= from && f.End > best.End && p.env.rackOf(f.Broker) == rack {
			best = f
		}
	}
	return best.Broker, best.End >= 0
}

// servesFromAnotherRack reports whether clients are sent to followers in their rack, and this
// broker is not in the given one.
func (e *env) servesFromAnotherRack(rack string) bool {
	return e.rackOf != nil && e.rackOf(e.self) != rack
}

// readLogSlice reads local records whose offsets are lower than the parameter before. If the first
// batch does not fit, it returns nothing rather than a part of it (KIP-74). A later batch may be
// incomplete.
func (p *Partition) readLogSlice(q ReadRequest, before int64) (s commitlog.Slice, available int, err error) {
	if q.MaxBytes <= 0 && !q.WholeFirst {
		return s, 0, nil
	}
	o := commitlog.ReadOptions{
		From: q.From, Before: before, MaxBytes: q.MaxBytes, WholeFirst: q.WholeFirst, Reader: q.Reader, Replay: q.Replay,
	}
	s, err = p.log.Read(o)
	available = s.AvailableBytes()
	if err != nil || q.WholeFirst || s.Len() < q.MaxBytes {
		return s, available, err
	}
	fits, err := p.firstBatchFits(o)
	if err != nil || !fits {
		s.Release()
	}
	return s, available, err
}

// firstBatchFits reports whether the first batch fits into o.MaxBytes.
func (p *Partition) firstBatchFits(o commitlog.ReadOptions) (bool, error) {
	limit := o.MaxBytes
	o.MaxBytes, o.Replay = min(limit, peekBytes), nil
	s, err := p.log.Read(o)
	if err != nil {
		return false, err
	}
	defer s.Release()
	head, err := s.Append(make([]byte, 0, peekBytes))
	if err != nil {
		return false, err
	}
	size, ok := batch.PeekSize(head)
	return ok && size <= limit, nil
}

// peekBytes is the size of the batch prefix that includes its length.
const peekBytes = 12

// checkConsumerEpoch compares the leader epoch of the client's last record with this log, and
// returns where the two diverge, or nil. A divergence takes precedence over "out of range".
func (p *Partition) checkConsumerEpoch(r *role, q ReadRequest) (*commitlog.EpochEnd, error) {
	e, err := p.epochEnd(q.FetchedEpoch)
	if err != nil || e.Epoch == int32(q.FetchedEpoch) && e.End >= q.From {
		return nil, err
	}
	hw := p.log.HighWatermark()
	if r.leads {
		err = p.confirmEpoch(r, q.FetchedEpoch, q.ArrivedAt)
	} else if q.From > hw { // this follower may be behind, rather than the client wrong
		err = &HighWatermarkBehindError{HighWatermark: hw, EpochStart: q.From}
	}
	switch {
	case err != nil:
		return nil, err
	case e.Epoch < 0:
		return nil, p.outOfRangeError(r, q, p.log.End())
	}
	return &e, nil
}

// epochEnd is commitlog.Log.EndOffsetForEpoch with an error for a log that cannot be loaded.
func (p *Partition) epochEnd(epoch metadata.LeaderEpoch) (commitlog.EpochEnd, error) {
	if err := p.ensureLogLoaded(); err != nil {
		return commitlog.EpochEnd{}, p.handleReadError(err)
	}
	return p.log.EndOffsetForEpoch(int32(epoch)), nil
}

func (p *Partition) handleReadError(err error) error {
	if _, remote := err.(*RemoteError); remote { // an object store error does not affect the local log
		return err
	}
	if _, batchOnly := err.(*commitlog.CorruptBatchError); batchOnly { // the other records stay readable
		return err
	}
	if outside, ok := errors.AsType[*commitlog.OffsetRangeError](err); ok { // retention moved the start meanwhile
		return &commitlog.OffsetRangeError{Start: outside.Start, End: outside.End}
	}
	var off *files.OfflineError
	var corrupt *files.CorruptError
	switch {
	case errors.As(err, &off), errors.As(err, &corrupt), p.logLoadError() != nil:
		err = p.offlineError(err)
		p.fail(err)
	case errors.As(err, new(syscall.Errno)): // only one file is affected, and the client retries
		p.env.failures.Report(taskhealth.Task{
			Kind: taskhealth.KindReads, Topic: p.Topic(), Partition: p.index, Grace: taskhealth.FailoverGrace, Expiry: taskhealth.RetryExpiry,
		}, err)
	}
	return err
}

// ReadableBytes returns a counter of the bytes that have become readable so far. A fetch gets the
// value before it reads and passes it to AddFetchWaiter, so that it misses nothing that arrives in
// between.
func (p *Partition) ReadableBytes() int64 { return p.readable.Load() }

// AddFetchWaiter registers a fetch that waits for records of this partition. Call w.Arm first. The
// parameter seen is the value that ReadableBytes returned before the fetch last read. The fetch
// wakes immediately if enough bytes have arrived since.
func (p *Partition) AddFetchWaiter(w *FetchWaiter, seen int64) {
	w.entries = append(w.entries, parkedFetch{w: w, p: p, seen: seen})
	s := &w.entries[len(w.entries)-1]
	p.mu.Lock()
	p.mu.parked.insert(s)
	enough := p.role.Load().checkCanServe(w.AllowFollower) != nil
	if fresh := p.readable.Load() - seen; fresh > 0 {
		s.seen += fresh
		enough = w.need.Add(-fresh) <= 0 || enough
	}
	p.mu.Unlock()
	p.syncAckedWrites()
	if enough {
		w.WakeOnce()
	}
}

func (p *Partition) unpark(s *parkedFetch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.listed {
		p.mu.parked.remove(s)
	}
}

// CountBytesOut counts bytes of this partition that a fetch has sent to a client.
func (p *Partition) CountBytesOut(bytes int64) {
	p.topic.bytesOut.Add(bytes)
	p.topic.reads.Add(1)
}

// OffsetBounds is a snapshot of a partition's start and end offsets.
type OffsetBounds struct {
	Start, Stable, HighWatermark, End int64
	LocalStart                        int64                // records below this offset are only in the archive
	Epoch                             metadata.LeaderEpoch // of the current leader
	// HighWatermarkErr, if set, is why the high watermark must not be reported yet: an earlier
	// leader may have reported a higher one (KIP-207). Records below HighWatermark are committed in
	// any case.
	HighWatermarkErr error
}

// OffsetBounds returns the partition's offsets. The parameter asked is the caller's leader epoch,
// or -1.
func (p *Partition) OffsetBounds(asked metadata.LeaderEpoch) (OffsetBounds, error) {
	r := p.role.Load()
	if err := r.checkLeader(); err != nil {
		return OffsetBounds{}, err
	}
	if err := r.checkEpoch(asked); err != nil {
		return OffsetBounds{}, err
	}
	e := OffsetBounds{
		Start: p.log.Start(), Stable: p.log.StableOffset(), HighWatermark: p.log.HighWatermark(), End: p.log.End(),
		LocalStart: p.log.LocalStart(), Epoch: r.meta.LeaderEpoch,
	}
	if e.HighWatermark < r.epochStart {
		e.HighWatermarkErr = &HighWatermarkBehindError{HighWatermark: e.HighWatermark, EpochStart: r.epochStart}
	}
	return e, nil
}

// ConfirmedOffsetBounds is like OffsetBounds, but for a client: an unconfirmed leader returns a
// *NotLeaderError.
func (p *Partition) ConfirmedOffsetBounds(asked metadata.LeaderEpoch) (OffsetBounds, error) {
	e, err := p.OffsetBounds(asked)
	if err == nil && !p.IsLeadershipConfirmed() {
		return OffsetBounds{}, p.role.Load().unconfirmedError()
	}
	return e, cmp.Or(err, p.CheckReadable())
}

// EpochAt returns the leader epoch in which the record at offset was appended, or -1 if that is not
// known.
func (p *Partition) EpochAt(offset int64) metadata.LeaderEpoch {
	return metadata.LeaderEpoch(p.log.EpochAt(offset))
}

// Segments describes the files of the log, oldest first.
func (p *Partition) Segments() []commitlog.SegmentInfo { return p.log.Segments() }

// Producers describes the idempotent producers that the partition remembers. It fails unless this
// broker leads.
func (p *Partition) Producers() ([]producer.Info, error) {
	if err := p.role.Load().checkLeader(); err != nil {
		return nil, err
	}
	return p.log.Producers(), nil
}

// LocalProducers is like Producers, but also works on a follower, as far as it has replicated
// the log.
func (p *Partition) LocalProducers() ([]producer.Info, error) {
	if err := p.role.Load().checkCanServe(true); err != nil {
		return nil, err
	}
	return p.log.Producers(), nil
}

// EndOffsetForEpoch implements OffsetForLeaderEpoch: it returns the log's largest leader epoch at
// or below the given one, and that epoch's end offset. It returns {-1, -1} if the given epoch is -1
// or newer than all epochs of the log (KIP-101, KIP-279).
func (p *Partition) EndOffsetForEpoch(epoch, asked metadata.LeaderEpoch) (commitlog.EpochEnd, error) {
	r := p.role.Load()
	if err := r.checkLeader(); err != nil {
		return commitlog.EpochEnd{}, err
	}
	if err := r.checkEpoch(asked); err != nil {
		return commitlog.EpochEnd{}, err
	}
	if err := p.confirmEpoch(r, epoch, time.Time{}); err != nil {
		return commitlog.EpochEnd{}, err
	}
	if epoch < 0 {
		return commitlog.EpochEnd{Epoch: -1, End: -1}, nil
	}
	if epoch == r.meta.LeaderEpoch { // even if this epoch has no records yet
		return commitlog.EpochEnd{Epoch: int32(epoch), End: p.log.End()}, nil
	}
	return p.epochEnd(epoch)
}

// DeleteRecords moves the log start to offset, or to the high watermark if offset is -1, and
// returns the resulting log start. An offset below the current start changes nothing. Use
// AwaitLowWatermark to wait for the other replicas. An offset above the high watermark or below -1 gives
// a *commitlog.OffsetRangeError.
func (p *Partition) DeleteRecords(offset int64) (lowWatermark int64, err error) {
	r := p.role.Load()
	if err := r.checkLeader(); err != nil {
		return -1, err
	}
	if c := r.meta.Ingest; c != nil {
		return -1, &metadata.IngestingError{Topic: p.topic.name, Ingest: *c}
	}
	hw := p.log.HighWatermark()
	if offset == -1 {
		offset = hw
	}
	if offset < 0 || offset > hw {
		return -1, &commitlog.OffsetRangeError{Offset: offset, Start: p.log.Start(), End: hw}
	}
	if offset > p.log.StartState().AgreedStart() {
		if err := p.log.AdvanceStartOffset(offset); err != nil {
			return -1, p.handleAppendError(err)
		}
	}
	p.advanceWatermark(-1, 0, nil) // notify the followers, also if it was retention that raised the offset
	return p.log.Start(), nil
}

// WaitingFetchCount returns how many fetches are waiting for records of the partition.
func (p *Partition) WaitingFetchCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for s := p.mu.parked.head; s != nil; s = s.next {
		n++
	}
	return n
}

// CompactionRemovals returns the result of commitlog.TombstoneRemovals.OffsetAndVersion for a
// partition that this broker leads. A reader that replays a compacted log needs it to know whether
// it has missed a tombstone.
func (p *Partition) CompactionRemovals() (below, version int64) {
	return p.log.TombstoneRemovals().OffsetAndVersion()
}

// VerifyLeader reports whether this broker is certainly still the leader: no other leader can have
// committed anything before the call. IsLeadershipConfirmed is weaker, because it stays true for a
// moment after a network partition. VerifyLeader waits for a round trip to the followers, so a
// handler of the cluster port that calls it needs a connection of its own.
func (p *Partition) VerifyLeader() bool {
	r := p.role.Load()
	if len(r.meta.Replicas) == 1 {
		return r.checkLeader() == nil
	}
	return p.IsLeadershipConfirmed() && p.awaitConfirmation(r, time.Time{})
}
