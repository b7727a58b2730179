package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

const (
	// pageBytes is the size at which the leader stops adding batches to one response (a page).
	pageBytes = 256 << 10
	scanBytes = 32 << 10
)

var (
	errPageFull         = errors.New("response size limit reached: the page of records is full")
	errConcurrentChange = errors.New("the schemas topic was modified concurrently")
)

// leader is the registry's role on the broker that leads its topic: it serves the log to other
// brokers, and is the only writer.
type leader struct {
	o         *Options
	copy      *localCopy
	writeLock tasks.Semaphore
}

// partition returns the local replica of the schemas topic, provided that its high watermark covers
// every acknowledged write.
func (l *leader) partition(topic []byte) (*replica.Partition, replica.OffsetBounds, error) {
	if len(topic) != len(uuid.UUID{}) {
		return nil, replica.OffsetBounds{}, errors.New("internal error: a broker sent a malformed id for the schemas topic")
	}
	p, err := l.o.Replicas.ByID(uuid.UUID(topic), 0)
	if err != nil {
		return nil, replica.OffsetBounds{}, err
	}
	ends, err := p.ConfirmedOffsetBounds(-1)
	if err == nil {
		err = ends.HighWatermarkErr
	}
	return p, ends, err
}

// confirmLeadership checks that no later leader has committed anything. Checking with the followers
// is fastest. If too few followers are left, it falls back to a barrier on the metadata log.
func (l *leader) confirmLeadership(ctx context.Context, p *replica.Partition, epoch metadata.LeaderEpoch) error {
	if !p.VerifyLeader() {
		if err := l.o.Barrier(ctx); err != nil {
			return fmt.Errorf("broker %d cannot confirm that it leads the schemas topic: %w", l.o.Self, err)
		}
	}
	_, err := p.OffsetBounds(epoch)
	return err
}

func (l *leader) read(ctx context.Context, q *wire.PbSchemaRead, buf []byte) *wire.PbSchemaPage {
	page, err := l.page(ctx, q, buf)
	if err != nil {
		return &wire.PbSchemaPage{Failure: err.Error()}
	}
	return page
}

func (l *leader) page(ctx context.Context, q *wire.PbSchemaRead, buf []byte) (*wire.PbSchemaPage, error) {
	p, ends, err := l.partition(q.GetTopic())
	if err != nil {
		return nil, err
	}
	removedBelow, removals := p.CompactionRemovals()
	from := q.GetFrom().GetNext()
	page := &wire.PbSchemaPage{Owned: p.Settings().Topic.Schemas.Owner, Batches: buf}
	// An unclean election or a mirror may have truncated records that the caller has already read.
	diverged := from > ends.HighWatermark || int32(p.EpochAt(from-1)) != q.GetFrom().GetEpoch()
	missedTombstone := from < removedBelow && removals != q.GetFrom().GetRemovals()
	if from > 0 && (diverged || missedTombstone) {
		from, page.Restart = 0, true
	}
	next := ends.HighWatermark
	err = p.ScanCommitted(ctx, ends.Epoch, from, next, scanBytes, func(b batch.Batch) error {
		if len(page.Batches) >= pageBytes {
			next, page.More = b.BaseOffset(), true
			return errPageFull
		}
		page.Batches = append(page.Batches, b...)
		return nil
	})
	if err != nil && !page.More {
		return nil, err
	}
	if _, after := p.CompactionRemovals(); after != removals {
		return nil, errConcurrentChange
	}
	page.To = &wire.PbSchemaPosition{Next: next, Epoch: int32(p.EpochAt(next - 1)), Removals: removals}
	if q.GetStrict() && !page.More {
		return page, l.confirmLeadership(ctx, p, ends.Epoch)
	}
	return page, nil
}

// write evaluates a change once all earlier changes are committed and replayed, and responds once
// the new change is committed too. The leader epoch fences the write: a deposed leader cannot
// commit anything.
func (l *leader) write(ctx context.Context, q *wire.PbSchemaWrite) *wire.PbSchemaWritten {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(q.GetTimeoutMs())*time.Millisecond)
	defer cancel()
	w := writeAttempt{leader: l}
	result, err := w.run(ctx, q)
	a := &wire.PbSchemaWritten{Appended: w.appended}
	if err == nil {
		a.Result = state.EncodeJSON(result)
	}
	if rejection, ok := errors.AsType[*state.Error](err); ok {
		a.Code, a.Message = int32(rejection.Code), rejection.Message
	} else if err != nil {
		a.Failure = err.Error()
	}
	return a
}

// writeAttempt holds the state of one write.
type writeAttempt struct {
	*leader
	p        *replica.Partition
	epoch    metadata.LeaderEpoch
	base     *snapshot // the state after replaying the whole log
	appended bool
}

func (w *writeAttempt) run(ctx context.Context, q *wire.PbSchemaWrite) (none state.ChangeResult, err error) {
	var change state.Change
	if err := json.Unmarshal(q.GetChange(), &change); err != nil {
		return none, err
	}
	if w.writeLock.Acquire(ctx) != nil {
		return none, errLeaderBusy
	}
	defer w.writeLock.Release()
	if err := w.awaitFullReplay(ctx, q.GetTopic()); err != nil {
		return none, err
	}
	if !w.base.owned {
		return none, state.NewTopicNotOwnedError(w.o.Topic)
	}
	if w.epoch-w.base.epoch >= metadata.EpochGapAfterIngest { // a mirror or a restore of the topic has ended
		// The later a recovery happens, the more ids it skips, as it does with leader epochs, so
		// that two recoveries from the same disks assign different ids.
		extra := int32(max(0, w.epoch-w.base.epoch-metadata.MinRecoveryEpochJump))
		if err := w.append(ctx, w.base.state.SkipIDs(state.SchemaIDGap+extra)...); err != nil {
			return none, err
		}
		w.appended = false
		if err := w.awaitFullReplay(ctx, q.GetTopic()); err != nil {
			return none, err
		}
	}
	d, err := w.decide(change)
	if err == nil && len(d.Records) > 0 {
		if err = w.append(ctx, d.Records...); err == nil {
			_, _ = w.copy.catchUpWithLeader(ctx, false) // updates the capacity report; the next request retries
		}
		return d.Result, err
	}
	// No record is committed in this case, so the leadership must be confirmed explicitly.
	if unconfirmed := w.confirmLeadership(ctx, w.p, w.epoch); unconfirmed != nil {
		return none, unconfirmed
	}
	return d.Result, err
}

// decide computes the records for a change. It also limits the size of the state, which every
// broker must hold in memory. It checks last whether the user's credentials were revoked, because
// the change may have been queued and a compatibility check takes time.
func (w *writeAttempt) decide(c state.Change) (state.ChangePlan, error) {
	d, err := w.base.state.PlanChange(c)
	if err == nil {
		err = w.base.state.CheckSpace(c, d, w.o.Memory.Schemas.StoredBytes)
	}
	if c.Principal != "" && w.o.RevokedAt(c.Principal) > c.RevokedAt {
		err = state.Errorf(codeCredentialsRevoked, "The credentials were revoked during the request")
	}
	return d, err
}

// awaitFullReplay waits until the whole log is committed and replayed. The log may end with the
// batch of a write that timed out.
func (w *writeAttempt) awaitFullReplay(ctx context.Context, topic []byte) error {
	p, ends, err := w.partition(topic)
	if err != nil {
		return err
	}
	w.p, w.epoch = p, ends.Epoch
	owned := p.Settings().Topic.Schemas.Owner
	if owned {
		if err := p.WaitCommitted(ctx, ends.Epoch, ends.End); err != nil {
			return fmt.Errorf("an earlier schema change has not been replicated yet: %w", err)
		}
	}
	if w.base, err = w.copy.catchUpWithLeader(ctx, false); err != nil {
		return err
	}
	if w.base.topic != p.TopicID() || w.base.owned != owned || owned && w.base.end != ends.End {
		return errConcurrentChange
	}
	return nil
}

func (w *writeAttempt) append(ctx context.Context, records ...state.Record) error {
	now := w.o.Wall()
	b, err := w.buildBatch(records, now)
	if err != nil {
		return err
	}
	a, err := w.p.AppendInEpoch(w.epoch, b, replica.AppendOptions{Acks: -1, Now: now, Records: len(records)})
	if errors.As(err, new(*metadata.IngestingError)) { // the topic is being mirrored back to its source
		return state.Errorf(state.CodeNotPermitted, "%v", err)
	} else if err != nil {
		return err
	}
	w.appended = true
	if err := w.p.WaitCommitted(ctx, w.epoch, a.Last+1); err != nil {
		return fmt.Errorf("the change has not been replicated yet: %w", err)
	}
	if a.First != w.base.end { // a producer was admitted just before the topic was adopted
		return errConcurrentChange
	}
	return nil
}

// buildBatch builds the batch for the records. It enforces max.message.bytes, because a mirror
// cutover uses that setting to block writes at its source.
func (w *writeAttempt) buildBatch(records []state.Record, now time.Time) (batch.Batch, error) {
	limit := w.p.BatchRules().MaxBytes
	builder := batch.NewBuilder(batch.BuilderOptions{})
	defer builder.Discard()
	for _, r := range records {
		record := batch.Record{Timestamp: now.UnixMilli(), Key: r.Key, Value: r.Value}
		if r.Principal != "" {
			record.Headers = []batch.Header{{Key: []byte(state.PrincipalHeader), Value: []byte(r.Principal)}}
		}
		if err := builder.Append(record); err != nil {
			return nil, err
		}
	}
	b, err := builder.Build()
	if err == nil && limit > 0 && len(b) > limit {
		return nil, state.Errorf(state.CodeNotPermitted, "The change is %d bytes, but topic %s has "+
			"max.message.bytes=%d. Increase that setting, unless a mirror cutover lowered it to block writes to the topic.",
			len(b), w.o.Topic, limit)
	}
	return b, err
}
