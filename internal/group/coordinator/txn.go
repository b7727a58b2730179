package coordinator

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// Transactional offsets are written in batches with the producer's id, and stay pending in their
// groups until the marker. The transaction coordinator writes the marker through WriteTxnMarker,
// because the shard must see it in log order.

// txnWrite is the transactional part of a write.
type txnWrite struct {
	producer group.Producer
	guard    *producer.TxnGuard // for an offset commit: taken before the transaction was verified
	marker   *pendingMarker     // nil for an offset commit
}

// pendingMarker is a transaction marker in flight.
type pendingMarker struct {
	batch   batch.Batch
	options replica.TxnMarkerOptions
	commit  bool
	done    func(error)
}

// pendingGroups maps a producer id to the groups for which that producer's open transaction has
// committed offsets.
type pendingGroups map[int64]map[*groupEntry]struct{}

func (p pendingGroups) add(producer int64, e *groupEntry) {
	if p[producer] == nil {
		p[producer] = map[*groupEntry]struct{}{}
	}
	p[producer][e] = struct{}{}
}

// take removes a producer's groups from the map, and returns them in order.
func (p pendingGroups) take(producer int64) []*groupEntry {
	list := slices.SortedFunc(maps.Keys(p[producer]), func(a, b *groupEntry) int { return cmp.Compare(a.ID(), b.ID()) })
	delete(p, producer)
	return list
}

// OffsetsTopicID returns the id of __consumer_offsets, or zero while the topic does not exist.
func (c *Coordinator) OffsetsTopicID() uuid.UUID {
	t, ok := c.set.Image().Topic(OffsetsTopic)
	if !ok {
		return uuid.UUID{}
	}
	return t.ID
}

// TxnPartition returns the partition that stores a group's offsets. A transaction must include it to commit them.
//
// Error: ErrNotAvailable while there is no topic.
func (c *Coordinator) TxnPartition(id string) (metadata.TxnPartition, error) {
	t, ok := c.set.Image().Topic(OffsetsTopic)
	if !ok {
		return metadata.TxnPartition{}, ErrNotAvailable
	}
	return metadata.TxnPartition{Topic: t.ID, Partition: group.PartitionFor(id, int32(len(t.Partitions)))}, nil
}

// TxnGuard returns the state of a producer's transaction in the group's partition. Take it before verifying the transaction,
// and pass it to CallInTxn.
func (c *Coordinator) TxnGuard(id string, producerID int64) (producer.TxnGuard, error) {
	s, err := c.shardOf(id)
	if err != nil {
		return producer.TxnGuard{}, err
	}
	g, err := s.part.ProducerTxnState(producerID)
	if err != nil {
		return producer.TxnGuard{}, toCoordinatorError(err)
	}
	return g, nil
}

// CallInTxn is Call for an offset commit in a transaction. It can also fail with
// *producer.EpochError, or with *producer.TxnChangedError if the open transaction is no longer the
// one that was verified.
func (c *Coordinator) CallInTxn(id string, r *group.TxnCommitRequest, guard producer.TxnGuard, done ReplyFunc) {
	c.fillUnseenEpochs(r.Offsets)
	s, err := c.shardOf(id)
	if err == nil {
		s.fillLogStarts(id, r.Offsets)
		err = s.call(id, r, &guard, done)
	}
	if err != nil {
		done(nil, err)
	}
}

// WriteTxnMarker writes the marker that ends a producer's transaction in a partition which this
// broker leads. done is called once, with nil after the marker is committed and the pending offsets
// are applied or discarded. Like a ReplyFunc, it must not block.
func (c *Coordinator) WriteTxnMarker(partition int32, b batch.Batch, o replica.TxnMarkerOptions, done func(error)) {
	shards := *c.shards.Load()
	if int(partition) >= len(shards) || shards[partition] == nil {
		done(c.noShardError(int(partition)))
		return
	}
	kind, _, err := batch.ParseControl(b)
	if err != nil {
		done(err)
		return
	}
	s := shards[partition]
	w := write{txn: &txnWrite{
		producer: group.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()},
		marker:   &pendingMarker{batch: b, options: o, commit: kind == batch.ControlCommit, done: done},
	}}
	s.mu.Lock()
	err = s.readyLocked()
	if err == nil {
		s.mu.queue = append(s.mu.queue, w)
	}
	s.mu.Unlock()
	if err != nil {
		done(err)
		return
	}
	s.flush()
}

// appendMarker writes a marker, in queue order.
func (s *shard) appendMarker(w write) {
	m := w.txn.marker
	m.options.Epoch = s.epoch
	a, err := s.part.AppendTxnMarker(m.batch, m.options)
	if err != nil {
		m.done(err)
		return
	}
	s.trackAppended([]write{w}, a)
}

// txnCommittedLocked applies a transactional write that is below the high watermark.
func (s *shard) txnCommittedLocked(out outbox, now group.ClockReading, w write) outbox {
	producer := w.txn.producer.ID
	if w.txn.marker == nil {
		for _, r := range w.records {
			w.of.ApplyTxn(producer, r)
		}
		s.mu.pending.add(producer, w.of)
		return s.applyDecisionLocked(out, w.of, w.of.OnWriteCommitted(now, w.id))
	}
	for _, e := range s.mu.pending.take(producer) {
		e.EndTxn(producer, w.txn.marker.commit)
		out = s.applyDecisionLocked(out, e, group.Decision{})
	}
	return append(out, outgoingReply{done: func(_ group.Response, err error) { w.txn.marker.done(err) }})
}

// failMarkersLocked fails the callers of all transaction markers that are queued or not yet
// committed.
func (s *shard) failMarkersLocked(out outbox, err error) outbox {
	for _, w := range slices.Concat(s.mu.queue, s.mu.inFlight) {
		if w.txn != nil && w.txn.marker != nil {
			done := w.txn.marker.done
			out = append(out, outgoingReply{done: func(_ group.Response, err error) { done(err) }, err: err})
		}
	}
	return out
}

// completeMarkers reports err to the caller of each write in ws that is a transaction marker.
func completeMarkers(ws []write, err error) {
	for _, w := range ws {
		if w.txn != nil && w.txn.marker != nil {
			w.txn.marker.done(err)
		}
	}
}

// failTimedOutLocked fails the callers of a write that was not committed in time.
func (s *shard) failTimedOutLocked(out outbox, now group.ClockReading, w *write, err error) outbox {
	if w.txn == nil || w.txn.marker == nil {
		return s.applyDecisionLocked(out, w.of, w.of.OnWriteTimedOut(now, w.id, err))
	}
	done := w.txn.marker.done
	w.txn.marker.done = func(error) {}
	return append(out, outgoingReply{done: func(_ group.Response, err error) { done(err) }, err: err})
}

// isTxnError reports whether err must reach a transactional producer untranslated.
func isTxnError(err error) bool {
	return errors.As(err, new(*producer.TxnChangedError)) || errors.As(err, new(*producer.EpochError))
}
