package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/batch"
)

// maxBatchBytes bounds what a batch of ShareStateTopic may decompress to.
const maxBatchBytes = 128 << 20

// shard holds the share states of one partition of __share_group_state during one leader epoch of
// this broker. The states include uncommitted records, so every result waits for the high
// watermark, even the result of a read.
type shard struct {
	store *Store
	part  *replica.Partition
	epoch metadata.LeaderEpoch

	mu     sync.Mutex                 // held while loading and appending
	states map[share.Key]*share.State // nil until loaded
	end    int64                      // of the log
	// mustSyncEnd is the log end offset after the last change that a power loss must not undo; see
	// mustSync.
	mustSyncEnd int64
}

// apply runs operations on a partition that this broker leads.
func (s *Store) apply(partition int32, ops []share.Op) []Result {
	sh, err := s.shard(partition)
	if err != nil {
		return failedResults(len(ops), ErrNotCoordinator)
	}
	results, end, mustSyncEnd, err := sh.apply(ops)
	if err == nil {
		err = sh.awaitCommit(end, mustSyncEnd)
	}
	if err != nil {
		return failedResults(len(ops), unavailable(err))
	}
	return results
}

func unavailable(err error) error {
	if errors.As(err, new(*replica.NotLeaderError)) {
		return ErrNotCoordinator
	}
	return fmt.Errorf("%w: %v", ErrNotAvailable, err)
}

// shard returns the shard of the current leader epoch, once all records of earlier leaders are
// committed.
func (s *Store) shard(partition int32) (*shard, error) {
	part, err := s.o.Set.Get(ShareStateTopic, partition)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	ends, err := part.ConfirmedOffsetBounds(-1)
	if err = errors.Join(err, ends.HighWatermarkErr, replica.AsIngester(part).ProduceError(), s.ctx.Err()); err != nil {
		return nil, err
	}
	if sh := s.shards[partition]; sh == nil || sh.part != part || sh.epoch != ends.Epoch {
		s.shards[partition] = &shard{store: s, part: part, epoch: ends.Epoch}
	}
	return s.shards[partition], nil
}

func (sh *shard) awaitCommit(end, mustSyncEnd int64) error {
	ctx, cancel := context.WithTimeout(sh.store.ctx, sh.store.o.Config.WriteTimeout)
	defer cancel()
	if err := sh.part.WaitCommitted(ctx, sh.epoch, end); err != nil {
		return err
	}
	return sh.part.WaitDurable(ctx, sh.epoch, mustSyncEnd)
}

// mustSync reports whether a change creates, resets or deletes a state, or gives it its first start
// offset. The group records the first three as done and never repeats them. If the first start
// offset were lost, a group that starts at the end of the log would start there again, and skip
// records. Losing any other change only causes a second delivery.
func mustSync(op *share.Op, old, next *share.State) bool {
	return old == nil || next == nil || op.Kind == share.OpInitialize || old.Start == share.NoStartOffset && next.Start >= 0
}

// apply runs operations on the shard's states. The results are valid once the log is committed up
// to end and synced up to mustSyncEnd.
func (sh *shard) apply(ops []share.Op) (results []Result, end, mustSyncEnd int64, err error) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if err := sh.loadLocked(); err != nil {
		return nil, 0, 0, fmt.Errorf("cannot load %s-%d: %w", ShareStateTopic, sh.part.Index(), err)
	}
	now, im := sh.store.o.Wall().UnixMilli(), sh.store.o.Set.Image()
	_, limit := sh.part.CoordinatorBatchLimits()
	changed, needsSync := map[share.Key]*share.State{}, false
	for _, op := range ops {
		old, ok := changed[op.Key]
		if !ok {
			old = sh.states[op.Key]
		}
		op.IsLatestEpoch = op.Kind == share.OpTakeOwnership && hasCurrentEpoch(im, &op)
		next, err := op.Apply(old, now)
		if size := recordSize(op.Key, next); next != old && size > limit-batch.HeaderSize {
			next, err = old, fmt.Errorf("%w: the state record (%d bytes) exceeds max.message.bytes of topic %s",
				ErrNotAvailable, size, ShareStateTopic)
			sh.store.o.Failures.Report(sh.part.GroupWriteHealthTask(op.Key.Group), err)
		}
		if next != old {
			changed[op.Key], needsSync = next, needsSync || mustSync(&op, old, next)
		}
		if next != nil && op.Kind != share.OpRead && op.Kind != share.OpTakeOwnership {
			next = next.WithoutBatches()
		}
		results = append(results, Result{State: next, Err: err})
	}
	records := make([]share.StateRecord, 0, len(changed))
	for key, state := range changed {
		records = append(records, share.StateRecord{Key: key, State: state})
	}
	err = sh.append(records)
	if needsSync {
		sh.mustSyncEnd = sh.end
	}
	return results, sh.end, sh.mustSyncEnd, err
}

// loadLocked loads the share states, unless they are loaded. A failed load is retried even if no
// request arrives.
func (sh *shard) loadLocked() error {
	if sh.states != nil {
		return nil
	}
	work := taskhealth.Task{
		Kind: taskhealth.KindShareCoordinator, Topic: ShareStateTopic, Partition: sh.part.Index(), Owner: sh, Grace: taskhealth.FailoverGrace,
	}
	err := sh.load()
	if err == nil {
		sh.store.o.Failures.Report(work, nil)
		return nil
	}
	sh.states = nil
	sh.store.o.Failures.Retry(work, err, func(context.Context) error {
		sh.mu.Lock()
		defer sh.mu.Unlock()
		return sh.loadLocked()
	})
	return err
}

// MirroringEnded reports whether the leadership is over.
func (sh *shard) MirroringEnded() bool {
	_, err := sh.part.OffsetBounds(sh.epoch)
	return err != nil
}

func hasCurrentEpoch(im *metadata.Image, op *share.Op) bool {
	t, ok := im.TopicByID(op.Key.Topic)
	i := int(op.Key.Partition)
	return ok && i >= 0 && i < len(t.Partitions) && int32(t.Partitions[i].LeaderEpoch) <= op.LeaderEpoch
}

// recordSize is an upper bound of the bytes that a snapshot record adds to an uncompressed batch.
func recordSize(k share.Key, s *share.State) int {
	const (
		fixedBytes = 192 // the record's framing, and all fields and tags of a fixed size
		batchBytes = 20
		lockBytes  = 18 + binary.MaxVarintLen32 // with the length prefix of the member id
	)
	size := fixedBytes + len(k.Group)
	if s != nil {
		size += batchBytes * len(s.Batches)
		for _, l := range s.Locks {
			size += lockBytes + len(l.Member)
		}
	}
	return size
}

// append writes records in as few batches as possible, and applies those that the log accepted.
func (sh *shard) append(records []share.StateRecord) error {
	now := sh.store.o.Wall()
	usual, _ := sh.part.CoordinatorBatchLimits()
	for len(records) > 0 {
		build, n := batch.NewBuilder(batch.BuilderOptions{Codec: batch.Codec(sh.store.o.Config.Codec)}), 0
		for room := usual - batch.HeaderSize; n < len(records); n++ {
			r := records[n]
			if room -= recordSize(r.Key, r.State); room < 0 && n > 0 {
				break
			}
			if err := build.Append(batch.Record{Timestamp: now.UnixMilli(), Key: r.EncodeKey(), Value: r.EncodeValue()}); err != nil {
				build.Discard()
				return err
			}
		}
		b, err := build.Build()
		if err != nil {
			return err
		}
		a, err := sh.part.AppendInEpoch(sh.epoch, b, replica.AppendOptions{Acks: -1, Now: now, Records: n})
		if err != nil {
			return err
		}
		for _, r := range records[:n] {
			r.Replay(sh.states)
		}
		sh.end, records = a.Last+1, records[n:]
	}
	return nil
}

// load reads the log. It replaces Kafka's update records by snapshots, because compaction keeps only the last update.
func (sh *shard) load() error {
	ends, err := sh.part.OffsetBounds(sh.epoch)
	if err != nil {
		return err
	}
	if ends.HighWatermark < ends.End {
		return errors.New("the share state is not loaded: the end of the log is not committed yet")
	}
	sh.states, sh.end, sh.mustSyncEnd = map[share.Key]*share.State{}, ends.End, ends.End
	updated, corrupt := map[share.Key]bool{}, 0
	reader := batch.NewReader(maxBatchBytes)
	defer reader.Close()
	err = sh.part.ScanCommitted(sh.store.ctx, sh.epoch, ends.Start, ends.End, sh.store.o.Config.LoadBufferBytes, func(b batch.Batch) error {
		if b.Control() || b.RecordCount() == 0 {
			return nil
		}
		if err := reader.Reset(b); err != nil {
			return err
		}
		for reader.Next() {
			r, err := share.DecodeStateRecord(reader.Record().Key, reader.Record().Value)
			if err != nil {
				corrupt++
				continue
			}
			r.Replay(sh.states)
			if r.Update {
				updated[r.Key] = r.State != nil
			}
		}
		return reader.Err()
	})
	if err != nil {
		return err
	}
	if corrupt > 0 {
		sh.store.o.Logger.Warn("skipped unreadable records in the share group state topic; some state may be lost",
			"topic", ShareStateTopic, "partition", sh.part.Index(), "records", corrupt)
	}
	var records []share.StateRecord
	for key, live := range updated {
		if live {
			records = append(records, share.StateRecord{Key: key, State: sh.states[key]}, share.StateRecord{Key: key, Update: true})
		}
	}
	return sh.append(records)
}
