package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
)

// Replicas of a compacted log have different bytes, because each is compacted independently. An
// in-sync follower therefore compares the log's key-value view (commitlog.KeyValueView) instead. That is
// the state that a read_committed consumer would end up with: the last value of each key, and the
// transactions that are still open. The comparison finds replicas that missed tombstones or markers
// under an older release.
//
// The follower opens its view first, and asks the leader for a checksum over the same offsets; see
// CompactedLogComparer.HandleRequest. If the keys do not fit into memory, only one part of them is
// compared, and another the next time, because each part costs a read of the whole log. As in
// scrub_compare.go, a difference is only reported.

// CompactedLogComparerOptions configure the comparison of compacted logs. The zero value disables
// it.
type CompactedLogComparerOptions struct {
	// Send sends a request to a leader's CompactedLogComparer.HandleRequest.
	Send           func(context.Context, metadata.BrokerID, KeyChecksumRequest) (KeyChecksumResponse, error)
	Interval       time.Duration // karst.scrub.interval.ms; 0: a week
	BytesPerSecond int64         // karst.scrub.bytes.per.second
	keyBytes       int64         // memory for the keys of one part; 0: maxComparisonKeyBytes
}

const (
	maxComparisonKeyBytes = 32 << 20 // 1.25 million keys
	// comparisonCheckInterval is how often a follower checks whether any comparison is due.
	comparisonCheckInterval = time.Minute
	// maxPartTries limits the number of parts that one comparison tries. The first part fits into
	// memory, unless the leader has far more keys than the follower.
	maxPartTries = 6
)

// CompactedLogComparer compares the compacted logs that this broker follows with those of their
// leaders, and handles the same requests from its own followers. Each of these two tasks reads one
// log at a time.
type CompactedLogComparer struct {
	set *Set
	o   CompactedLogComparerOptions
	// last is the latest comparison of each partition. Only runComparisons uses this map.
	last map[*Partition]comparison
	jobs keyChecksumJobs
}

type comparison struct {
	epoch      metadata.LeaderEpoch
	at         time.Time
	interval   time.Duration          // until the next comparison
	failures   int                    // consecutive failures
	round      uint32                 // chooses the next part
	part       commitlog.KeyValuePart // the keys that were last compared
	difference *DivergentRange        // nil if the logs were equal
}

// NewCompactedLogComparer returns a CompactedLogComparer for the replicas of s. It starts no
// goroutine; call Run.
func NewCompactedLogComparer(s *Set, o CompactedLogComparerOptions) *CompactedLogComparer {
	setDefault(&o.Interval, 7*24*time.Hour)
	o.keyBytes = cmp.Or(o.keyBytes, maxComparisonKeyBytes)
	t := &CompactedLogComparer{set: s, o: o}
	t.jobs.requests, t.jobs.responses = make(chan KeyChecksumRequest, 1), map[KeyChecksumRequest]KeyChecksumResponse{}
	return t
}

// Run compares this broker's followers and handles the requests of other brokers, until ctx ends.
func (t *CompactedLogComparer) Run(ctx context.Context) error {
	var g sync.WaitGroup
	defer g.Wait()
	g.Go(func() { t.runComparisons(ctx) })
	t.serve(ctx)
	return nil
}

func (t *CompactedLogComparer) enabled() bool { return t.o.Send != nil && t.o.BytesPerSecond > 0 }

// runComparisons checks each partition once per interval and once after each change of leader,
// until ctx ends.
func (t *CompactedLogComparer) runComparisons(ctx context.Context) {
	for t.enabled() && timeutil.Sleep(ctx.Done(), max(time.Second, min(comparisonCheckInterval, t.o.Interval))) {
		next := map[*Partition]comparison{}
		for _, p := range slices.Collect(t.set.partitions) {
			if c, ok := t.compareIfDue(ctx, p); ok {
				next[p] = c
			}
		}
		t.last = next
	}
}

// compareIfDue compares a partition with its leader if that is due. It returns the partition's
// latest comparison, and false if there is none.
func (t *CompactedLogComparer) compareIfDue(ctx context.Context, p *Partition) (comparison, bool) {
	last, known := t.last[p]
	r := p.role.Load()
	switch {
	case r.err != nil || ctx.Err() != nil:
		return last, known
	case r.leads || !p.isCompacted(): // if this broker now leads, its followers report any difference
		p.diagnostics.differs.CompareAndSwap(last.difference, nil)
		return comparison{}, false
	case known && last.epoch == r.meta.LeaderEpoch && t.set.env.mono().Sub(last.at) < last.interval,
		!slices.Contains(r.meta.ISR, t.set.self):
		return last, known
	}
	if !known { // a broker that restarts often must not always begin with the same part
		last.round = uint32(t.set.env.mono().UnixNano() / int64(t.o.Interval))
	}
	part, d, err := t.compareFittingPart(ctx, p, &r.meta, last)
	next := last
	next.epoch, next.at, next.interval = r.meta.LeaderEpoch, t.set.env.mono(), t.o.Interval
	next.round++
	if errors.Is(err, errTooManyKeys) {
		t.set.logger.Warn("cannot compare the compacted log with the leader's",
			"topic", p.Topic(), "partition", p.Index(), "err", err)
		return next, true
	} else if err != nil { // a failed attempt may have read the whole log too
		t.set.logger.Debug("compacted log is not compared yet", "topic", p.Topic(), "partition", p.Index(), "err", err)
		next.interval = timeutil.Backoff{First: min(comparisonCheckInterval, t.o.Interval), Max: t.o.Interval}.Delay(last.failures)
		next.failures, next.round = last.failures+1, last.round
		return next, true
	}
	next.failures, next.part, next.difference = 0, part, d
	if d == nil {
		p.diagnostics.differs.CompareAndSwap(last.difference, nil)
	} else if p.diagnostics.differs.Swap(d) == nil {
		t.set.logger.Error("replica differs from its leader", "topic", p.Topic(), "partition", p.Index(),
			"offset", d.From, "end", d.To, "broker", d.Leader, "reason", d.Reason)
	}
	return next, true
}

// isCompacted reports whether a log has records and is compacted, or was under an earlier policy.
func (p *Partition) isCompacted() bool {
	removedBelow, _ := p.log.TombstoneRemovals().OffsetAndVersion()
	return p.log.Size() > 0 && (p.Settings().Log.Compact || removedBelow > 0)
}

// compareFittingPart compares the last values of all keys with the leader's, or those of one part
// of the keys if they do not fit into memory. A part that has differed is compared again, because
// no other part can show that it has been repaired. A difference counts only if a second comparison
// finds it too.
func (t *CompactedLogComparer) compareFittingPart(ctx context.Context, p *Partition, m *metadata.Partition, last comparison,
) (commitlog.KeyValuePart, *DivergentRange, error) {
	part := commitlog.KeyValuePart{Parts: 1}
	if last.difference != nil {
		part = last.part
	}
	var parts uint32
	for try := uint32(0); ; try++ {
		d, err := t.comparePart(ctx, p, m, part)
		if d != nil {
			timeutil.Sleep(ctx.Done(), recheckDelay)
			d, err = t.comparePart(ctx, p, m, part)
		}
		if !errors.Is(err, errTooManyKeys) || try == maxPartTries {
			return part, d, err
		}
		if try == 0 {
			if parts, err = t.countParts(ctx, p); err != nil {
				return part, nil, err
			}
		}
		part.Parts = max(2, parts) << (try / 2 * 2) // after two misses, take a quarter of the size
		part.Part = (last.round + try) % part.Parts
	}
}

func (t *CompactedLogComparer) countParts(ctx context.Context, p *Partition) (uint32, error) {
	table, err := p.log.OpenKeyValueView()
	if err != nil {
		return 0, err
	}
	defer table.Close()
	return table.CountParts(t.o.keyBytes, t.throttle(ctx))
}

var (
	errNotComparable = errors.New("cannot compare logs: the replicas are at different offsets or leader epochs")
	errTooManyKeys   = errors.New("the log has too many distinct keys to compare in memory")
)

func (t *CompactedLogComparer) comparePart(ctx context.Context, p *Partition, m *metadata.Partition, part commitlog.KeyValuePart,
) (*DivergentRange, error) {
	mine, err := p.log.OpenKeyValueView()
	if err != nil {
		return nil, err
	}
	defer mine.Close()
	part.From, part.To = mine.Start, mine.Stable
	theirs, err := t.askLeaderChecksum(ctx, m.Leader, KeyChecksumRequest{p.TopicID(), p.Index(), m.LeaderEpoch, part})
	if err != nil {
		return nil, err
	}
	part.From = theirs.From
	differs := func(from, to int64, format string, args ...any) (*DivergentRange, error) {
		if !p.isFollowerIn(m.LeaderEpoch) {
			return nil, errNotComparable
		}
		return &DivergentRange{From: from, To: to, Leader: m.Leader, Reason: fmt.Sprintf(format, args...)}, nil
	}
	switch now := p.progressAfterMarkerWait(ctx, mine.CommitState, theirs.CommitState); {
	case theirs.Outcome == KeyChecksumRejected:
		return nil, errNotComparable
	case missesMarker(theirs.CommitState, mine.CommitState, part.From):
		return differs(theirs.FirstUnstable, mine.Stable,
			"the leader, broker %d, missed the end of a transaction, so the leader's replica is the incorrect one", m.Leader)
	case missesMarker(now, theirs.CommitState, part.From):
		return differs(now.FirstUnstable, theirs.Stable,
			"this replica missed the end of a transaction that is complete on the leader, broker %d", m.Leader)
	case theirs.Sum.TooLarge:
		return nil, errTooManyKeys
	case theirs.Outcome != KeyChecksumReady || part.To < mine.CompactedBelow:
		return nil, errNotComparable
	}
	sum, err := mine.Checksum(ctx, part, t.o.keyBytes, t.throttle(ctx))
	switch {
	case err != nil || sum == theirs.Sum:
		return nil, err
	case sum.TooLarge:
		return nil, errTooManyKeys
	case sum.Keys > theirs.Sum.Keys:
		return differs(part.From, part.To, "this replica has more keys than the leader, broker %d; this replica "+
			"probably missed tombstones or a transaction abort", m.Leader)
	case sum.Keys < theirs.Sum.Keys:
		return differs(part.From, part.To, "the leader, broker %d, has more keys than this replica; the leader "+
			"probably missed tombstones or a transaction abort", m.Leader)
	}
	return differs(part.From, part.To, "the leader, broker %d, has different values for some keys", m.Leader)
}

// missesMarker reports whether replica a still has a transaction open that replica b has ended,
// although a's high watermark is at least b's. It ignores transactions that began below from, the
// higher of the two log starts.
func missesMarker(a, b commitlog.CommitState, from int64) bool {
	return a.HighWatermark >= b.HighWatermark && a.FirstUnstable >= from && a.FirstUnstable < b.Stable
}

// progressAfterMarkerWait returns the follower's current progress. If the leader has ended a
// transaction that is still open here, it first waits up to recheckDelay for the marker to arrive.
func (p *Partition) progressAfterMarkerWait(ctx context.Context, mine, theirs commitlog.CommitState) commitlog.CommitState {
	for range 20 {
		behind := mine.FirstUnstable >= 0 && mine.FirstUnstable < theirs.Stable && mine.HighWatermark < theirs.HighWatermark
		if !behind || !timeutil.Sleep(ctx.Done(), recheckDelay/20) {
			break
		}
		mine = p.log.CurrentCommitState()
	}
	return mine
}

// askLeaderChecksum sends a request to the leader, and repeats it for as long as the outcome is
// KeyChecksumPending.
func (t *CompactedLogComparer) askLeaderChecksum(
	ctx context.Context, leader metadata.BrokerID, q KeyChecksumRequest,
) (KeyChecksumResponse, error) {
	backoff := timeutil.Backoff{First: minBackoff, Max: time.Second}
	for n := 0; ; n++ {
		call, cancel := context.WithTimeout(ctx, compareTimeout)
		a, err := t.o.Send(call, leader, q)
		cancel()
		if err != nil || a.Outcome != KeyChecksumPending {
			return a, err
		}
		if !timeutil.Sleep(ctx.Done(), backoff.Delay(n)) {
			return a, ctx.Err()
		}
	}
}

// throttle returns a rate limiter that slows one read of a log to the scrubber's rate, and cancels
// the read when ctx ends.
func (t *CompactedLogComparer) throttle(ctx context.Context) func(bytes int64) error {
	pacer := ratelimit.Limiter{Slack: timeutil.BaseInterval}
	pacer.SetRate(float64(t.o.BytesPerSecond))
	return func(bytes int64) error { return cmp.Or(ctx.Err(), pacer.Wait(ctx, bytes)) }
}
