package records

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
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/groupstart"
	"github.com/karstlog/karst/internal/transient"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/groupops"
	"github.com/karstlog/karst/ops/recordops"
)

// groupReading consumes as a group member, from the committed offsets. The flag -s gives the start
// of partitions without a committed offset.
type groupReading struct {
	s      *ui.Session
	l      *admin.Client
	cl     *kgo.Client
	q      consumeOptions
	out    *recordOutput
	commit string                                  // every, end, none
	logs   map[ops.TopicPartition]ops.PartitionLog // as they were at the beginning; nil: no end
	mu     struct {
		sync.Mutex
		assigned map[ops.TopicPartition]bool // true once its start position is known
		joined   bool
	}
	next    map[ops.TopicPartition]int64 // the offset after the last one read, or the group's
	skipped map[ops.TopicPartition]bool  // next is an end that no record has led to; see skipEmptyTails
	quiet   time.Time
}

// checkGroup refuses flags that a group has no use for.
func (q *consumeOptions) checkGroup(c *cli.Context) error {
	for _, f := range []string{"end", "tail", "partitions"} {
		if c.IsSet(f) {
			return exit.Usagef("--%s and --group contradict each other: the group determines the start offsets and the assignment", f)
		}
	}
	if q.regex != "" {
		return exit.Usagef("name topics: --regex does not go with --group")
	}
	if q.start != nil && q.start.Kind != ops.AtStart && q.start.Kind != ops.AtEnd {
		return exit.Usagef("with --group, -s is start or end: where partitions begin that the group has no offset of. `kctl group " +
			"reset` moves a group")
	}
	switch c.String("commit") {
	case "", "every", "end", "none":
	default:
		return exit.Usagef("--commit %s: want every, end or none", c.String("commit"))
	}
	return nil
}

func consumeGroup(s *ui.Session, c *cli.Context, q consumeOptions) error {
	l, err := admin.Connect(s, c)
	if err != nil {
		return err
	}
	defer l.Close()
	if q.isolation, err = recordio.IsolationLevel(c, l.Props); err != nil {
		return err
	}
	out, err := newRecordOutput(l, c, q)
	if err != nil {
		return err
	}
	defer out.warnOfMissedRecords()
	r := &groupReading{
		s: s, l: l, q: q, out: out, commit: cmp.Or(c.String("commit"), "every"),
		next:    map[ops.TopicPartition]int64{},
		skipped: map[ops.TopicPartition]bool{},
		quiet:   s.Now(),
	}
	r.mu.assigned = map[ops.TopicPartition]bool{}
	if err := r.findEnds(c, l); err != nil {
		return err
	}
	begin := kgo.NewOffset().AtStart()
	if q.start != nil && q.start.Kind == ops.AtEnd {
		begin = kgo.NewOffset().AtEnd()
	}
	opts := []kgo.Opt{
		kgo.ConsumerGroup(q.group), kgo.ConsumeTopics(q.topics...), kgo.ConsumeStartOffset(begin), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(q.isolation), kgo.KeepControlRecords(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) { r.assign(got, true) }),
		kgo.OnPartitionsRevoked(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) { r.assign(lost, false) }),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) { r.assign(lost, false) }),
	}
	if r.cl, err = l.Derive(append(opts, groupstart.Hook(r.onStartOffsets)...)...); err != nil {
		return exit.Usagef("%s", err)
	}
	defer r.cl.CloseAllowingRebalance()
	err = r.run(c.Context)
	if r.commit != "none" && (err == nil || errors.Is(err, context.Canceled)) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), 5*time.Second)
		defer cancel()
		if err := r.commitLast(ctx); err != nil {
			return fmt.Errorf("commit: %w", err) // not hidden behind the interrupt
		}
		if !r.started() {
			s.Warn("stopped while joining group %s; partitions without an offset still have none", q.group)
		}
	}
	return err
}

// findEnds records the end offsets and committed offsets if consumption is to stop at the end.
func (r *groupReading) findEnds(c *cli.Context, l *admin.Client) error {
	if r.q.follow && r.q.isolation != kgo.ReadCommitted() {
		return nil
	}
	ctx, cancel := l.WithTimeout(c)
	defer cancel()
	logs, err := l.Logs(ctx, r.q.topics, r.q.isolation)
	noteOpenTransactions(ctx, l, r.q.isolation, logs)
	if r.q.follow {
		return nil // it waits for missing topics and leaders
	}
	if err != nil {
		return err
	}
	have, err := groupops.ResumeOffsets(ctx, l.Ops(), r.q.group, r.q.topics)
	if err != nil {
		return err
	}
	r.logs = map[ops.TopicPartition]ops.PartitionLog{}
	for _, g := range logs {
		r.logs[g.TopicPartition] = g
		r.next[g.TopicPartition] = g.Start
		if r.q.start != nil && r.q.start.Kind == ops.AtEnd {
			r.next[g.TopicPartition] = g.End
		}
	}
	maps.Copy(r.next, have)
	return nil
}

func (r *groupReading) assign(partitions map[string][]int32, have bool) {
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
func (r *groupReading) onStartOffsets(ctx context.Context, cl *kgo.Client, starts groupstart.Offsets, err error) {
	if r.commit != "none" {
		recordio.CommitStarts(ctx, r.s, cl, starts, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for tp := range r.mu.assigned {
		r.mu.assigned[tp] = true
	}
}

// started reports whether the member has joined and has a position in each of its partitions.
func (r *groupReading) started() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.joined && !slices.Contains(slices.Collect(maps.Values(r.mu.assigned)), false)
}

func (r *groupReading) run(ctx context.Context) error {
	for {
		if r.finished() {
			return r.s.Flush()
		}
		wait, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
		fetches := r.cl.PollFetches(wait)
		cancel()
		more, err := r.deliver(fetches) // also after an interrupt: the final commit covers all that was polled
		if err = cmp.Or(errors.Join(err, r.s.Flush()), ctx.Err()); err != nil {
			return err
		}
		if r.commit == "every" && !fetches.Empty() && more {
			if err := r.cl.CommitUncommittedOffsets(ctx); transient.Commit(err) {
				r.s.Warn("the group will deliver the last records again: commit: %s", exit.Text(err))
			} else if err != nil {
				return fmt.Errorf("commit: %w", err)
			}
		}
		r.cl.AllowRebalance()
		if !more {
			return nil
		}
		if fetches.Empty() {
			if err := r.skipEmptyTails(ctx); err != nil {
				return err
			}
		}
		r.explainNoRecords(fetches.Empty())
	}
}

// deliver writes records. At the record limit it rewinds the client to just after the last one written.
func (r *groupReading) deliver(fetches kgo.Fetches) (more bool, err error) {
	recordops.RestoreTimestamps(fetches)
	err = recordio.PollError(r.s, fetches)
	more = true
	back := map[string]map[int32]kgo.EpochOffset{}
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		for _, rec := range f.Records {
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
			tp := ops.TopicPartition{Topic: f.Topic, Partition: f.Partition}
			r.next[tp], r.skipped[tp] = rec.Offset+1, false
			if !rec.Attrs.IsControl() {
				more, err = r.out.handleRecord(&f.FetchPartition, rec)
			}
		}
	})
	if len(back) > 0 {
		r.cl.SetOffsets(back)
	}
	return more, err
}

// skipEmptyTails finishes partitions that end in aborted records or in batches that compaction has
// emptied. The client skips those silently.
func (r *groupReading) skipEmptyTails(ctx context.Context) error {
	for _, tp := range r.ownedPartitions() {
		g, ok := r.logs[tp]
		if !ok || r.next[tp] >= g.End {
			continue
		}
		rest := recordio.Span{Log: g, From: max(r.next[tp], g.Start), End: g.End}
		next, err := recordio.SkipEmpty(ctx, r.l, rest, r.q.isolation)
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
func (r *groupReading) ownedPartitions() (partitions []ops.TopicPartition) {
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
// skipEmptyTails has skipped, which would otherwise count as lag.
func (r *groupReading) commitLast(ctx context.Context) error {
	if err := r.cl.CommitUncommittedOffsets(ctx); err != nil {
		return err
	}
	var last []*kgo.Record
	committed := r.cl.CommittedOffsets() // another member may have read further
	for _, tp := range r.ownedPartitions() {
		if at := r.next[tp]; r.skipped[tp] && committed[tp.Topic][tp.Partition].Offset < at {
			last = append(last, &kgo.Record{Topic: tp.Topic, Partition: tp.Partition, Offset: at - 1, LeaderEpoch: -1})
		}
	}
	if len(last) == 0 {
		return nil
	}
	return r.cl.CommitRecords(ctx, last...)
}

// finished reports whether all assigned partitions are read up to their recorded end offsets.
func (r *groupReading) finished() bool {
	if r.logs == nil || r.out.limitReached() {
		return r.out.limitReached()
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

func (r *groupReading) explainNoRecords(silent bool) {
	if !silent {
		r.quiet = r.s.Now()
	}
	if !r.q.hinted && r.s.Now().Sub(r.quiet) >= recordio.Silence {
		r.q.hinted = true
		r.s.Say("group %s waits for records or for its turn in a rebalance; `kctl group describe %s` shows it", r.q.group, r.q.group)
	}
}
