// Package recordio has the producer and the consumers that kctl's commands share, built on
// franz-go. [Producer] writes to one topic, and times out when acknowledgements stop. [Read] reads
// fixed offset ranges, and [Subscription] reads whole topics, optionally as a member of a consumer
// group. Both consumers report partitions whose fetches keep failing. [RandomRecordGenerator] and
// [RateLimiter] produce test load.
package recordio

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/recordops"
)

// MaxDecompressedBatchBytes limits the size of one batch's records after decompression.
const MaxDecompressedBatchBytes = 1 << 30

const NoEndOffset = math.MaxInt64

// OffsetRange is a half-open range of offsets in a partition. If End is NoEndOffset, it includes
// future records.
type OffsetRange struct {
	Log       ops.LogRange
	From, End int64
}

type ReadOptions struct {
	Ranges    []OffsetRange
	Isolation kgo.IsolationLevel
	// OnIdle, if set, is called when no record has arrived for IdleHintDelay, with the number of
	// ranges that have records left. It is called at most twice: once with a number above 0, and
	// once with 0.
	OnIdle func(unread int)
}

// IdleHintDelay is how long a command waits without progress before it prints a hint.
const IdleHintDelay = 3 * time.Second

// recordHandler handles a record, and reports whether it wants more.
type recordHandler func(*kgo.FetchPartition, *kgo.Record) (more bool, err error)

// reader reads offset ranges of partitions until it has reached the end of each.
type reader struct {
	l          *admin.Client
	cl         *kgo.Client
	q          ReadOptions
	stalls     *stallDetector
	pending    map[ops.TopicPartition]*OffsetRange // unfinished ranges; From is the next offset
	handle     recordHandler
	beforeWait func() error // called before waiting
	idleSince  time.Time    // start of the idle period
	// hintedEnd records that OnIdle was called with 0 unread ranges, and hintedUnread that it was
	// called with more.
	hintedEnd, hintedUnread bool
	throttle                throttleWatch
}

// throttleWatch is a hook that notes when a broker last throttled the client.
type throttleWatch struct{ at atomic.Int64 }

func (w *throttleWatch) OnBrokerThrottle(kgo.BrokerMetadata, time.Duration, bool) {
	w.at.Store(time.Now().UnixMilli())
}

func (w *throttleWatch) throttledRecently() bool {
	return time.Since(time.UnixMilli(w.at.Load())) < time.Second
}

// Read calls each for every record in the offset ranges, in order within a partition. It returns
// when all ranges have been read, or when each wants no more records. It fails if the fetches for a
// bounded range keep failing for the client's timeout.
func Read(ctx context.Context, l *admin.Client, q ReadOptions, each recordHandler, beforeWait func() error) error {
	r := &reader{l: l, q: q, pending: map[ops.TopicPartition]*OffsetRange{}, handle: each, beforeWait: beforeWait, idleSince: l.Session.Now()}
	r.stalls = newStallDetector(l)
	offsets := map[string]map[int32]kgo.Offset{}
	for _, sp := range q.Ranges {
		if sp.From >= sp.End {
			continue
		}
		r.pending[sp.Log.TopicPartition] = &sp
		if offsets[sp.Log.Topic] == nil {
			offsets[sp.Log.Topic] = map[int32]kgo.Offset{}
		}
		offsets[sp.Log.Topic][sp.Log.Partition] = kgo.NewOffset().At(sp.From)
	}
	if len(r.pending) == 0 {
		return nil
	}
	cl, err := l.Derive(
		kgo.ConsumePartitions(offsets),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), // records lost to retention are an error
		kgo.FetchIsolationLevel(q.Isolation),
		kgo.KeepRetryableFetchErrors(),
		kgo.WithHooks(&r.throttle),
		kgo.KeepControlRecords(), // needed to reach an end that follows a transaction marker
	)
	if err != nil {
		return exit.Usagef("%s", err)
	}
	defer cl.Close()
	r.cl = cl
	return r.run(ctx)
}

func (r *reader) run(ctx context.Context) error {
	for len(r.pending) > 0 {
		if err := r.beforeWait(); err != nil {
			return err
		}
		fetches := r.stalls.poll(ctx, r.cl)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		more, err := r.deliver(fetches)
		if err != nil || !more {
			return errors.Join(err, r.beforeWait())
		}
		if err := r.stalls.check(ctx, r.awaitsEnd); err != nil {
			return errors.Join(err, r.beforeWait())
		}
		if !fetches.Empty() {
			r.idleSince = r.l.Session.Now()
			continue
		}
		if err := r.skipEmptyTails(ctx); err != nil {
			return err
		}
		if err := r.explainNoRecords(ctx); err != nil {
			return err
		}
	}
	return r.beforeWait()
}

func (r *reader) awaitsEnd(tp ops.TopicPartition) bool {
	return r.pending[tp] != nil && r.pending[tp].End != NoEndOffset
}

func (r *reader) deliver(fetches kgo.Fetches) (more bool, err error) {
	recordops.FixTimestampOverflows(fetches)
	if err := FatalPollError(r.l.Session, fetches); err != nil {
		return false, err
	}
	done := map[string][]int32{}
	more = true
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		tp := ops.TopicPartition{Topic: f.Topic, Partition: f.Partition}
		sp := r.pending[tp]
		if sp == nil || !more || err != nil {
			return
		}
		for _, rec := range f.Records {
			if rec.Offset >= sp.End {
				sp.From = sp.End
				break
			}
			sp.From = rec.Offset + 1
			if rec.Attrs.IsControl() {
				continue
			}
			if more, err = r.handle(&f.FetchPartition, rec); err != nil || !more {
				return
			}
		}
		if sp.From >= sp.End {
			delete(r.pending, tp)
			done[tp.Topic] = append(done[tp.Topic], tp.Partition)
		}
	})
	if len(done) > 0 {
		r.cl.PauseFetchPartitions(done)
	}
	return more, err
}

// skipEmptyTails finishes the ranges that end in aborted transactions or in compacted or empty
// batches. The client skips those silently, so skipEmptyTails fetches the remainder from the
// leader.
func (r *reader) skipEmptyTails(ctx context.Context) error {
	if r.throttle.throttledRecently() { // more fetches would only prolong the throttling
		return nil
	}
	leaders := currentLeaders{}
	for tp, sp := range r.pending {
		if sp.End == NoEndOffset || sp.End > sp.Log.End {
			continue // the range includes future records
		}
		next, err := r.skipEmpty(ctx, leaders, tp, *sp)
		if err != nil {
			return err
		}
		if next >= sp.End {
			delete(r.pending, tp)
		}
	}
	return nil
}

// currentLeaders caches the partition leaders of each topic, for one pass over a reader's
// partitions.
type currentLeaders map[string][]ops.LogRange

// find returns a partition with its leader. It reports false if the partition is gone.
func (c currentLeaders) find(ctx context.Context, l *admin.Client, tp ops.TopicPartition) (ops.LogRange, bool, error) {
	logs, known := c[tp.Topic]
	if !known {
		var err error
		if logs, err = logread.PartitionLeaders(ctx, l.Client, tp.Topic); err != nil && !errors.Is(err, kerr.LeaderNotAvailable) {
			return ops.LogRange{}, false, err
		}
		c[tp.Topic] = logs
	}
	if int(tp.Partition) >= len(logs) {
		return ops.LogRange{}, false, nil
	}
	return logs[tp.Partition], true, nil
}

// skipEmpty returns the first offset from sp.From onward that holds a record, or else the end of
// the range. If the leader is unavailable or rejects the fetch, it returns the offset that it has
// reached, and no error.
func (r *reader) skipEmpty(ctx context.Context, leaders currentLeaders, tp ops.TopicPartition, sp OffsetRange) (int64, error) {
	if sp.From >= sp.End {
		return sp.From, nil
	}
	leader, ok, err := leaders.find(ctx, r.l, tp)
	if !ok {
		return sp.From, err
	}
	sp.Log = leader
	return skipEmptyAtLeader(ctx, r.stalls, sp, r.q.Isolation)
}

// skipEmptyAtLeader is skipEmpty for a range whose Log names the current leader.
func skipEmptyAtLeader(ctx context.Context, w *stallDetector, sp OffsetRange, isolation kgo.IsolationLevel) (int64, error) {
	committed := isolation == kgo.ReadCommitted()
	reader := logread.Reader{Send: logread.TransportWithRetries(w.l.Kafka), Committed: committed, MaxBytes: 4 << 20}
	next := sp.From
	for next < sp.End {
		f, err := reader.Fetch(ctx, sp.Log, next)
		if errors.Is(err, logread.ErrPartitionOmitted) {
			break
		} else if ops.IsBrokerUnreachable(err) || errors.As(err, new(*kerr.Error)) {
			w.note(sp.Log.TopicPartition, err)
			break
		} else if err != nil {
			return next, err
		}
		first, after := reader.FirstRecord(f, next)
		if first != nil {
			return min(first.Offset, sp.End), nil
		}
		if after <= next {
			break
		}
		next = after
	}
	return next, nil
}

// explainNoRecords calls OnIdle with the number of unread ranges once the reader is idle. Being
// idle does not mean that the reader has reached the end of its partitions, because a broker that
// throttles the client sends nothing either.
func (r *reader) explainNoRecords(ctx context.Context) error {
	now := r.l.Session.Now()
	if r.q.OnIdle == nil || r.hintedEnd || now.Sub(r.idleSince) < IdleHintDelay {
		return nil
	}
	r.idleSince = now
	unread, leaders := 0, currentLeaders{}
	for tp, sp := range r.pending {
		known := OffsetRange{Log: sp.Log, From: sp.From, End: min(sp.End, sp.Log.End)}
		if !r.throttle.throttledRecently() {
			next, err := r.skipEmpty(ctx, leaders, tp, known)
			if err != nil {
				return err
			}
			known.From = next
		}
		if known.From < known.End {
			unread++
		}
	}
	if len(r.stalls.failed) == 0 && (unread == 0 || !r.hintedUnread) { // a stall has its own warning
		r.hintedEnd, r.hintedUnread = unread == 0, true
		r.q.OnIdle(unread)
	}
	return nil
}
