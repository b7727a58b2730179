package coordinator

import (
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// flush appends the queued writes. If another goroutine is already flushing, that one appends them in its next batch.
func (s *shard) flush() {
	for {
		s.mu.Lock()
		if s.mu.flushing || len(s.mu.queue) == 0 {
			s.mu.Unlock()
			return
		}
		s.mu.flushing = true
		ws := s.mu.queue
		s.mu.queue = nil
		s.mu.Unlock()
		for len(ws) > 0 {
			ws = s.append(ws)
		}
		s.mu.Lock()
		s.mu.flushing = false
		s.mu.Unlock()
	}
}

// append writes as many of ws as fit into one batch, and returns those still to write. The records
// of one decision are not divided, except for leadingTombstones.
func (s *shard) append(ws []write) []write {
	if x := ws[0].txn; x != nil && x.marker != nil {
		s.appendMarker(ws[0])
		return ws[1:]
	}
	next, ahead := ws, s.leadingTombstones(ws[0].records)
	if len(ahead) > 0 {
		next = []write{{of: ws[0].of, records: ahead}} // without an id: they are applied, but no call waits for them
	}
	b, n, records, err := s.buildBatch(next)
	if err != nil {
		return s.rejectWrites(ws[:n], ws[n:], err)
	}
	o := replica.AppendOptions{Acks: -1, Now: s.c.wall(), Records: records}
	if x := ws[0].txn; x != nil {
		o.Guard = x.guard
	}
	a, err := s.part.AppendInEpoch(s.epoch, b, o)
	if err != nil {
		return s.rejectWrites(ws[:n], ws[n:], err)
	}
	s.trackAppended(next[:n], a)
	if len(ahead) > 0 {
		ws[0].records = ws[0].records[len(ahead):]
		return ws
	}
	return ws[n:]
}

// leadingTombstones returns the offset tombstones to write first, in a batch of their own, if a
// decision does not fit into a batch of the usual size. A group accumulates offsets over any number
// of commits, so no size limit would be enough to delete them all in one batch. An interrupted
// deletion leaves a group with fewer offsets, and is not acknowledged.
func (s *shard) leadingTombstones(rs []group.Record) []group.Record {
	room, _ := s.part.CoordinatorBatchLimits()
	room -= batch.HeaderSize
	n := 0
	for ; n < len(rs)-1; n++ {
		if o, ok := rs[n].(*group.OffsetRecord); !ok || !o.Tombstone() {
			break
		}
		if room -= sizeOf(rs[n : n+1]); room < 0 {
			return rs[:max(1, n)]
		}
	}
	if n == 0 || sizeOf(rs[n:]) <= room {
		return nil
	}
	return rs[:n]
}

// trackAppended tracks appended writes until they are committed.
func (s *shard) trackAppended(ws []write, a replica.AppendResult) {
	end := a.Last + 1
	now := s.c.now().Mono
	s.mu.Lock()
	active := s.mu.phase == phaseActive
	if active {
		for i := range ws {
			ws[i].end, ws[i].since = end, now
		}
		s.mu.inFlight = append(s.mu.inFlight, ws...)
		s.updateDeadlineLocked()
	}
	s.mu.Unlock()
	if !active { // the groups' calls failed when the shard was closed
		completeMarkers(ws, ErrNotCoordinator)
	}
	if a.Committed {
		s.applyCommitted(end)
		return
	}
	w := &commitWait{shard: s}
	w.CommitWait = replica.CommitWait{End: end, Epoch: a.Epoch, Done: w, FailOnExpiredLeadership: true}
	s.part.AwaitCommit(&w.CommitWait)
}

// buildBatch builds a batch from the writes ws. If even the first write does not fit, only that
// write is rejected, with a *batch.TooLargeError. A transactional write gets a batch of its own.
func (s *shard) buildBatch(ws []write) (b batch.Batch, taken, records int, err error) {
	usual, limit := s.part.CoordinatorBatchLimits()
	if size := sizeOf(ws[0].records); size > maxRecordBytes { // it might fit when compressed, but could never be loaded
		return nil, 1, 0, &batch.TooLargeError{Size: size, Max: min(limit, maxRecordBytes)}
	}
	now := s.c.wall().UnixMilli()
	// Like Kafka's coordinator, write sequence 0 although the batch has no producer.
	o := batch.BuilderOptions{
		Codec: s.c.codec, MaxBytes: limit, HasProducer: true, ProducerID: -1, ProducerEpoch: -1, BaseSequence: 0,
	}
	if x := ws[0].txn; x != nil {
		o.ProducerID, o.ProducerEpoch, o.BaseSequence, o.Transactional = x.producer.ID, x.producer.Epoch, -1, true
		ws = ws[:1]
	}
	build := batch.NewBuilder(o)
	room := usual - batch.HeaderSize
	for _, w := range ws {
		if room -= sizeOf(w.records); (room < 0 || w.txn != nil) && taken > 0 {
			break
		}
		for _, r := range w.records {
			rec := batch.Record{Timestamp: now, Key: group.AppendKey(nil, r)}
			if !r.Tombstone() {
				rec.Value = group.AppendValue(make([]byte, 0, 128), r)
			}
			if err = build.Append(rec); err != nil {
				build.Discard()
				return nil, 1, 0, err
			}
			records++
		}
		taken++
	}
	b, err = build.Build()
	if err != nil {
		return nil, 1, 0, err
	}
	return b, taken, records, nil
}

// sizeOf returns an upper bound of the size of records in a batch.
func sizeOf(rs []group.Record) int {
	n := 0
	for _, r := range rs {
		const frame = 40 // lengths, deltas, types and fixed fields
		switch r := r.(type) {
		case *group.OffsetRecord:
			n += frame + 136 + len(r.Group) + len(r.Topic)
			if r.Offset != nil {
				n += len(r.Offset.Metadata)
			}
		case *group.MembershipRecord:
			n += frame + len(r.Group) + len(r.Name) + len(r.Value)
		case *group.MetadataRecord:
			n += frame + 128 + len(r.Group)
			if r.Metadata == nil {
				continue
			}
			n += len(r.Metadata.ProtocolType) + len(r.Metadata.Protocol) + len(r.Metadata.Leader)
			n += frame * len(r.Metadata.Counts)
			for i := range r.Metadata.Members {
				m := &r.Metadata.Members[i]
				n += frame + len(m.ID) + len(m.InstanceID) + len(m.ClientID) + len(m.ClientHost) + len(m.Subscription) + len(m.Assignment)
			}
		}
	}
	return n
}

// rejectWrites notifies the groups that the log rejected the writes ws. It returns rest, the
// remaining queued writes, without those that depend on a rejected write.
func (s *shard) rejectWrites(ws, rest []write, err error) []write {
	if errors.As(err, new(*batch.TooLargeError)) || errors.As(err, new(*commitlog.SegmentTooSmallError)) {
		s.c.failures.Report(s.part.GroupWriteHealthTask(ws[0].of.ID()), err) // the partition reports other causes
	}
	err = toCoordinatorError(err)
	now := s.c.now()
	var out outbox
	s.mu.Lock()
	if s.mu.phase == phaseActive {
		for _, w := range ws {
			d := w.of.OnWriteRejected(now, w.id, err)
			for i, r := range d.Replies {
				if w.caller != 0 && r.Ticket != w.caller { // other callers must retry, even if the error is fatal for this one
					d.Replies[i].Err = fmt.Errorf("%w: %w", ErrNotAvailable, err)
				}
			}
			out = s.applyDecisionLocked(out, w.of, d)
		}
		s.updateDeadlineLocked()
	}
	cancelled := func(w write) bool { return w.of != nil && (s.mu.phase != phaseActive || !w.of.IsWriteInFlight(w.id)) }
	rest, s.mu.queue = slices.DeleteFunc(rest, cancelled), slices.DeleteFunc(s.mu.queue, cancelled)
	s.mu.Unlock()
	out.send()
	return rest
}

// toCoordinatorError maps an append error to one that makes the client find the coordinator again
// or retry. Size errors pass unchanged.
func toCoordinatorError(err error) error {
	var moved *replica.NotLeaderError
	var large *batch.TooLargeError
	switch {
	case errors.As(err, &moved):
		return fmt.Errorf("%w: %w", ErrNotCoordinator, err)
	case errors.As(err, &large) || isTxnError(err):
		return err
	}
	return fmt.Errorf("%w: %w", ErrNotAvailable, err)
}

// commitWait waits for the high watermark to pass a batch.
type commitWait struct {
	replica.CommitWait
	shard *shard
}

// Committed implements replica.CommitListener. A shrunken ISR is not an error here, because the
// high watermark has passed the records.
func (w *commitWait) Committed(_ *replica.CommitWait, err error) {
	if _, shrunk := errors.AsType[*replica.NotEnoughReplicasAfterAppendError](err); err == nil || shrunk {
		w.shard.applyCommitted(w.End)
		w.shard.flush()
		return
	}
	if !w.FailOnExpiredLeadership {
		w.shard.close(toCoordinatorError(err))
		return
	}
	// After the leadership has lapsed, the records may still be committed in this epoch, and must
	// then be applied. So only the callers fail, and the shard keeps waiting. If the epoch has
	// ended, the second wait fails immediately.
	w.shard.failCallers(toCoordinatorError(err))
	w.FailOnExpiredLeadership = false
	w.shard.part.AwaitCommit(&w.CommitWait)
}

// failCallers fails the callers of all writes in flight.
func (s *shard) failCallers(err error) {
	now := s.c.now()
	s.mu.Lock()
	out := s.failWritesLocked(nil, now, now.Mono, err)
	s.updateDeadlineLocked()
	s.mu.Unlock()
	out.send()
	s.flush()
}

// applyCommitted applies the writes below the high watermark and notifies their groups.
func (s *shard) applyCommitted(end int64) {
	now := s.c.now()
	var out outbox
	s.mu.Lock()
	n := 0
	for s.mu.phase == phaseActive && n < len(s.mu.inFlight) && s.mu.inFlight[n].end <= end {
		w := s.mu.inFlight[n]
		n++
		if w.txn != nil {
			out = s.txnCommittedLocked(out, now, w)
			continue
		}
		for _, r := range w.records {
			w.of.Apply(r)
		}
		out = s.applyDecisionLocked(out, w.of, w.of.OnWriteCommitted(now, w.id))
	}
	if s.mu.inFlight = s.mu.inFlight[n:]; len(s.mu.inFlight) == 0 {
		s.mu.inFlight = nil
	}
	s.updateDeadlineLocked()
	s.mu.Unlock()
	out.send()
}
