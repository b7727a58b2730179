package recordio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/retriable"
	"github.com/karstlog/karst/internal/util/startoffsets"
)

// The values of Subscription.Commit, which controls when a group member commits its offsets.
const (
	CommitEveryBatch = "every" // after each batch that was written
	CommitAtEnd      = "end"
	CommitNever      = "none"
)

// ErrIdle is returned by a subscription that has received no record for its IdleTimeout.
var ErrIdle = errors.New("timed out waiting for records")

// A Subscription consumes topics, including partitions that are added later. In a group it starts
// at the committed offsets, and commits only records that have been written to the output.
type Subscription struct {
	Options     []kgo.Opt  // select the topics to consume
	Group       string     // empty: none
	Commit      string     // default: CommitEveryBatch
	Start       kgo.Offset // of partitions without a committed offset
	Isolation   kgo.IsolationLevel
	Until       []ops.LogRange // a member stops at these end offsets; nil: never
	IdleTimeout time.Duration  // 0: no limit
}

// subscriber is a running Subscription.
type subscriber struct {
	Subscription
	s      *ui.Session
	l      *admin.Client
	cl     *kgo.Client
	handle recordHandler
	stalls *stallDetector
	hinted bool
	logs   map[ops.TopicPartition]ops.LogRange // the logs at startup; nil if there is no end
	mu     struct {
		sync.Mutex
		assigned map[ops.TopicPartition]bool // true once the partition's start position is known
		joined   bool
	}
	next      map[ops.TopicPartition]int64 // the next offset to read, initially the committed one
	skipped   map[ops.TopicPartition]bool  // next advanced without a record; see skipEmptyTails
	beyondEnd map[ops.TopicPartition]bool  // the committed offset was beyond the end; see rewindBeyondEnd
	idleSince time.Time

	missedRecords bool // see errRecordsDeleted
}

// Read calls each for every record, until each wants no more records or the subscription ends.
func (q Subscription) Read(ctx context.Context, l *admin.Client, each recordHandler) (err error) {
	r := &subscriber{
		Subscription: q, s: l.Session, l: l, handle: each, idleSince: l.Session.Now(), stalls: newStallDetector(l),
		next: map[ops.TopicPartition]int64{}, skipped: map[ops.TopicPartition]bool{},
	}
	r.mu.assigned = map[ops.TopicPartition]bool{}
	r.Commit = cmp.Or(q.Commit, CommitEveryBatch)
	if q.Group == "" {
		r.Commit = CommitNever
	}
	if err := r.findEnds(ctx); err != nil {
		return err
	}
	if r.cl, err = l.Derive(r.clientOptions()...); err != nil {
		return exit.Usagef("%s", err)
	}
	defer r.cl.CloseAllowingRebalance()
	err = r.run(ctx)
	if r.Commit != CommitNever && (err == nil || errors.Is(err, context.Canceled) || errors.Is(err, ErrIdle)) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		if err := r.commitLast(ctx); err != nil {
			return fmt.Errorf("failed to commit offsets: %w", err) // takes precedence over the interrupt
		}
		if !r.started() {
			r.s.Warn("stopped while joining group %s, so the group's initial offsets were not committed; if the "+
				"group's next consumer starts at the end of a partition that has no committed offset, it will miss "+
				"the records written until then",
				q.Group)
		}
	}
	if err == nil && r.missedRecords {
		return errRecordsDeleted
	}
	return err
}

func (r *subscriber) clientOptions() []kgo.Opt {
	opts := append([]kgo.Opt{
		kgo.ConsumeStartOffset(r.Start), kgo.FetchIsolationLevel(r.Isolation), kgo.KeepControlRecords(),
		kgo.KeepRetryableFetchErrors(),
	}, r.Options...)
	if r.Group == "" {
		return opts
	}
	gained := func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) { r.assign(partitions, true) }
	lost := func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) { r.assign(partitions, false) }
	opts = append(opts, kgo.ConsumerGroup(r.Group), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(gained), kgo.OnPartitionsRevoked(lost), kgo.OnPartitionsLost(lost))
	return append(opts, startoffsets.ResolveOnAssignment(r.onStartOffsets)...)
}

// findEnds records the end offsets and committed offsets if consumption is to stop at the end.
func (r *subscriber) findEnds(ctx context.Context) error {
	if r.Until == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.l.Timeout)
	defer cancel()
	topics := make([]string, len(r.Until))
	for i, g := range r.Until {
		topics[i] = g.Topic
	}
	topics = slices.Compact(topics)
	have, err := groupops.ResumeOffsets(ctx, r.l.OpsClient(), r.Group, topics)
	if err != nil {
		return err
	}
	r.logs = map[ops.TopicPartition]ops.LogRange{}
	for _, g := range r.Until {
		r.logs[g.TopicPartition] = g
		r.next[g.TopicPartition] = g.Start
		if r.Start == kgo.NewOffset().AtEnd() {
			r.next[g.TopicPartition] = g.End
		}
	}
	maps.Copy(r.next, have)
	return r.rewindBeyondEnd(ctx, topics)
}

func (r *subscriber) assign(partitions map[string][]int32, have bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for topic, ps := range partitions {
		for _, p := range ps {
			if have {
				r.mu.assigned[ops.TopicPartition{Topic: topic, Partition: p}] = false
			} else {
				delete(r.mu.assigned, ops.TopicPartition{Topic: topic, Partition: p})
			}
		}
	}
	r.mu.joined = have // a member that lost its partitions has not read them to the end
}

// onStartOffsets runs after each assignment, before fetching begins.
func (r *subscriber) onStartOffsets(ctx context.Context, cl *kgo.Client, starts startoffsets.Offsets, err error) {
	if r.Commit != CommitNever {
		CommitStartOffsets(ctx, r.s, cl, starts, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for tp := range r.mu.assigned {
		r.mu.assigned[tp] = true
	}
}

// started reports whether the member has joined and has a position in each of its partitions.
func (r *subscriber) started() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.joined && !slices.Contains(slices.Collect(maps.Values(r.mu.assigned)), false)
}

func (r *subscriber) run(ctx context.Context) error {
	for {
		if r.finished() {
			return r.s.Flush()
		}
		fetches := r.stalls.poll(ctx, r.cl)
		more, err := r.deliver(fetches) // also after an interrupt: the final commit covers all that was polled
		if err = cmp.Or(errors.Join(err, r.s.Flush()), ctx.Err()); err != nil {
			return err
		}
		if r.Commit == CommitEveryBatch && !fetches.Empty() && more {
			if err := r.cl.CommitUncommittedOffsets(ctx); retriable.IsCommitError(err) {
				r.s.Warn("failed to commit offsets, so the group will receive the last records again: %s", exit.ErrorText(err))
			} else if err != nil {
				return fmt.Errorf("failed to commit offsets: %w", err)
			}
		}
		r.cl.AllowRebalance()
		if !more {
			return nil
		}
		if err := r.stalls.check(ctx, r.awaitsEnd); err != nil {
			return err
		}
		if !fetches.Empty() {
			r.idleSince = r.s.Now()
		} else if err := cmp.Or(r.skipEmptyTails(ctx), r.checkIdle()); err != nil {
			return err
		}
	}
}

func (r *subscriber) awaitsEnd(tp ops.TopicPartition) bool { return r.next[tp] < r.logs[tp].End }

// deliver passes the fetched records to the handler. If the handler wants no more, deliver rewinds
// the client to just after the last record that was handled.
func (r *subscriber) deliver(fetches kgo.Fetches) (more bool, err error) {
	recordops.FixTimestampOverflows(fetches)
	err = FatalPollError(r.s, fetches)
	more = true
	back := map[string]map[int32]kgo.EpochOffset{}
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		tp := ops.TopicPartition{Topic: f.Topic, Partition: f.Partition}
		for i, rec := range f.Records {
			if !more && err == nil { // the group reads it next time
				if back[f.Topic] == nil {
					back[f.Topic] = map[int32]kgo.EpochOffset{}
				}
				back[f.Topic][f.Partition] = kgo.EpochOffset{Epoch: -1, Offset: rec.Offset}
				return
			}
			if err != nil {
				return
			}
			if i == 0 {
				r.noteDeleted(tp, min(f.LogStartOffset, rec.Offset))
			}
			r.next[tp], r.skipped[tp] = rec.Offset+1, false
			if !rec.Attrs.IsControl() {
				more, err = r.handle(&f.FetchPartition, rec)
			}
		}
	})
	if len(back) > 0 {
		r.cl.SetOffsets(back)
	}
	return more, err
}

// skipEmptyTails finishes partitions that end in aborted or deleted records, or in batches that
// compaction has emptied. The client skips those silently.
func (r *subscriber) skipEmptyTails(ctx context.Context) error {
	leaders := currentLeaders{}
	for _, tp := range r.ownedPartitions() {
		g, ok := r.logs[tp]
		if !ok || r.next[tp] >= g.End {
			continue
		}
		leader, ok, err := leaders.find(ctx, r.l, tp)
		if err != nil {
			return err
		} else if !ok {
			continue
		}
		start, err := logread.Reader{Send: logread.TransportWithRetries(r.l.Kafka)}.ListOffset(ctx, leader, logread.EarliestTimestamp)
		if err != nil {
			start = g.Start // retried after the next empty poll
		}
		r.noteDeleted(tp, start)
		rest := OffsetRange{Log: leader, From: max(r.next[tp], start), End: g.End}
		next, err := skipEmptyAtLeader(ctx, r.stalls, rest, r.Isolation)
		if err != nil {
			return err
		}
		if next >= g.End {
			r.next[tp], r.skipped[tp] = g.End, true
		}
	}
	return nil
}

// ownedPartitions lists the partitions in which the member has a position.
func (r *subscriber) ownedPartitions() (partitions []ops.TopicPartition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for tp, positioned := range r.mu.assigned {
		if positioned {
			partitions = append(partitions, tp)
		}
	}
	return partitions
}

// commitLast commits the records that were read. It then also commits the offsets that
// skipEmptyTails has skipped, which would otherwise count as lag, and replaces those that are still
// beyond the end of the log, which would otherwise skip new records.
func (r *subscriber) commitLast(ctx context.Context) error {
	if err := r.cl.CommitUncommittedOffsets(ctx); err != nil {
		return err
	}
	var last []*kgo.Record
	committed := r.cl.CommittedOffsets() // another member may have read further
	for _, tp := range r.ownedPartitions() {
		at := r.next[tp]
		if r.skipped[tp] && at >= r.logs[tp].End && (r.beyondEnd[tp] || committed[tp.Topic][tp.Partition].Offset < at) {
			last = append(last, &kgo.Record{Topic: tp.Topic, Partition: tp.Partition, Offset: at - 1, LeaderEpoch: -1})
		}
	}
	if len(last) == 0 {
		return nil
	}
	return r.cl.CommitRecords(ctx, last...)
}

// finished reports whether all assigned partitions are read up to their recorded end offsets.
func (r *subscriber) finished() bool {
	if r.logs == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for tp, positioned := range r.mu.assigned {
		if !positioned || r.next[tp] < r.logs[tp].End {
			return false
		}
	}
	return r.mu.joined
}

// checkIdle prints a hint after a long wait for records, and returns ErrIdle once the idle timeout
// has expired.
func (r *subscriber) checkIdle() error {
	idle := r.s.Now().Sub(r.idleSince)
	if r.IdleTimeout > 0 && idle >= r.IdleTimeout {
		return ErrIdle
	}
	// A new group waits 3 s for more members, and a stall has its own warning.
	if r.Group != "" && !r.hinted && idle >= 2*IdleHintDelay && len(r.stalls.failed) == 0 {
		r.hinted = true
		r.s.Info("group %s is waiting for records or for a rebalance to complete; check its state with %s",
			r.Group, humanize.Command("`kctl group describe %s`", r.Group))
	}
	return nil
}
