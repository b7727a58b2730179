package broker

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// karst.replay.bytes.per.second is a fetch quota on replays, which are reads of records that are
// not in the page cache; see commitlog.ColdReadLimit. All connections share the quota and take
// turns. A connection gets its next portion of bytes once the rate has covered everything that was
// sent up to its last portion. The portion goes to those of its partitions that have waited
// longest, and holds at least one batch, so every partition makes progress.
//
// Unlike consumer_byte_rate, this quota affects only some partitions of a fetch. Those are held
// back, and the others are served as usual, so the quota never mutes a connection. It reports a
// throttle time only to a connection that reads nothing but replays, because clients stop fetching
// for that time.

const (
	// maxColdReadDelay is the longest that a fetch with held-back partitions waits, and therefore
	// the longest throttle time. A portion is the number of bytes that the rate allows in that
	// time.
	maxColdReadDelay = 100 * time.Millisecond
	// shortColdReadDelay replaces maxColdReadDelay for a fetch that omits the other partitions
	// which its connection reads. The Java client omits partitions for which it has buffered
	// records, and has only one fetch in flight.
	shortColdReadDelay = 10 * time.Millisecond
	// growthCreditFactor lets readers catch up despite the replay quota: for each byte appended to
	// a partition, each of its readers may read this many bytes without being charged.
	growthCreditFactor = 2
	// pageCacheProbeInterval is how often to check whether a throttled partition's records are now in the page
	// cache.
	pageCacheProbeInterval = 250 * time.Millisecond
	// recentFetchWindow is how long after a fetch the connection still counts as a reader of that
	// fetch's partitions.
	recentFetchWindow = time.Second
	// coldReadStateTTL is how long a connection keeps its quota-free bytes for a partition that it
	// no longer fetches. It equals the default of max.poll.interval.ms.
	coldReadStateTTL = 5 * time.Minute
)

// coldReadQuota holds the broker's state for karst.replay.bytes.per.second.
type coldReadQuota struct {
	rateLimiter ratelimit.Limiter
	portion     atomic.Int64 // bytes
	readers     sync.Map     // *coldReadLimiter, by connection id
	throttled   prometheus.Counter
}

func newColdReadQuota() *coldReadQuota {
	return &coldReadQuota{
		rateLimiter: ratelimit.Limiter{Burst: 2 * maxColdReadDelay}, // covers the fetch's wait and the client's backoff
		throttled: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_replay_throttle_seconds_total",
			Help: "Time that consumers were delayed by the rate limit on reading old records, summed over all connections.",
		}),
	}
}

// SetColdReadRate changes karst.replay.bytes.per.second, the limit on reads from the disk. 0 is no
// limit.
func (q *Quotas) SetColdReadRate(perSecond int64) { q.replays.setRate(perSecond) }

func (all *coldReadQuota) setRate(perSecond int64) {
	if perSecond <= 0 {
		perSecond = ratelimit.Unlimited
	}
	all.portion.Store(min(max(1, perSecond/int64(time.Second/maxColdReadDelay)), 1<<30))
	all.rateLimiter.SetRate(float64(perSecond))
}

// coldReadLimiter returns the limiter of the call's connection, or nil if no limit applies. No
// limit applies to the console and the HTTP API, whose requests share connections and need an
// immediate response.
func (q *Quotas) coldReadLimiter(c *protocol.Call) *coldReadLimiter {
	if q == nil || !q.replays.rateLimiter.IsLimited() || c.IsRelayed() {
		return nil
	}
	all, id := q.replays, c.Conn().ID
	r, known := all.readers.Load(id)
	if !known {
		r, _ = all.readers.LoadOrStore(id, all.newColdReadLimiter(time.Now()))
		context.AfterFunc(c.Ctx(), func() { all.readers.Delete(id) })
	}
	return r.(*coldReadLimiter)
}

func (all *coldReadQuota) newColdReadLimiter(now time.Time) *coldReadLimiter {
	return &coldReadLimiter{all: all, turn: all.rateLimiter.Enqueue(0, now), parts: map[*replica.Partition]*coldPartition{}}
}

// coldReadLimiter applies the replay quota to one connection. A fetch calls beginFetchAttempt, then
// readLimitFor and countBytesRead for each partition, and then endFetchAttempt. It holds mu
// meanwhile, since a connection may have several fetches in flight.
type coldReadLimiter struct {
	all *coldReadQuota

	mu       sync.Mutex
	turn     ratelimit.QueuePosition
	parts    map[*replica.Partition]*coldPartition // the partitions that the connection has replayed
	prunedAt time.Time
	othersAt time.Time // the connection's last fetch of a partition without cold reads
	heldAt   time.Time // time of the last attempt, if that held a partition back

	// The remaining fields describe the current attempt of a fetch.
	now                  time.Time
	unassigned           int                     // unassigned bytes of the portion, for newly found replays
	limit                commitlog.ColdReadLimit // of the current read
	charged              int64
	held, served, others bool
}

// coldPartition is the quota state of a partition that a connection reads from the disk, or has
// read from it.
type coldPartition struct {
	readable  int64     // the partition's readable bytes at the last read
	credit    int64     // quota-free bytes earned by growth; negative after a larger batch
	share     int       // bytes that the partition may read in the current turn
	wanted    int       // bytes wanted by the last read; 0 if that was not a replay
	from      int64     // the offset of the last read
	since     time.Time // time of the partition's first cold read
	probedAt  time.Time // the time of the last read
	grantedAt time.Time // when the partition was last granted bytes
}

// beginFetchAttempt starts one read of a fetch's partitions. If the quota grants the connection its
// next portion of bytes, it divides that portion among the partitions.
func (r *coldReadLimiter) beginFetchAttempt(items []fetchItem, now time.Time) {
	r.now, r.unassigned, r.charged, r.held, r.served, r.others = now, 0, 0, false, false, false
	if now.Sub(r.prunedAt) > coldReadStateTTL {
		r.prunedAt = now
		maps.DeleteFunc(r.parts, func(_ *replica.Partition, p *coldPartition) bool {
			return now.Sub(p.probedAt) > coldReadStateTTL
		})
	}
	if r.all.rateLimiter.DelayUntil(r.turn, now) > 0 {
		return
	}
	var waiting []*coldPartition
	for i := range items {
		if p := r.parts[items[i].part]; p != nil && p.wanted > 0 {
			waiting = append(waiting, p)
		}
	}
	slices.SortStableFunc(waiting, func(a, b *coldPartition) int { return a.grantedAt.Compare(b.grantedAt) })
	r.unassigned = int(r.all.portion.Load())
	for _, p := range waiting {
		if r.unassigned > 0 {
			p.share, p.grantedAt = min(r.unassigned, p.wanted), now
			r.unassigned -= p.share
		}
	}
}

// readLimitFor returns the limit for a read of the item, or nil if the item is held back and must
// not be read.
func (r *coldReadLimiter) readLimitFor(it *fetchItem) *commitlog.ColdReadLimit {
	p := r.parts[it.part]
	if p == nil {
		r.limit = commitlog.ColdReadLimit{Allowed: r.unassigned}
		return &r.limit
	}
	p.credit += growthCreditFactor * (it.seen - p.readable)
	p.readable = it.seen
	if p.wanted == 0 {
		p.share = r.unassigned
	}
	r.limit = commitlog.ColdReadLimit{Allowed: int(min(max(p.credit, 0), 1<<29)) + p.share, Ongoing: p.wanted > 0}
	if r.limit.Ongoing && r.limit.Allowed == 0 && p.from == it.from && r.now.Sub(p.probedAt) < pageCacheProbeInterval {
		r.held = true
		return nil
	}
	return &r.limit
}

// countBytesRead counts the n bytes that a read returned under the limit from readLimitFor. It
// reports whether the limit has been slowing that partition down for a while.
func (r *coldReadLimiter) countBytesRead(it *fetchItem, n int) (slowed bool) {
	p, wanted := r.parts[it.part], r.limit.Wanted
	if p == nil && wanted > 0 {
		p = &coldPartition{readable: it.seen, share: r.unassigned}
		r.parts[it.part] = p
	}
	if wanted == 0 {
		r.others = true
		if p != nil {
			*p = coldPartition{readable: it.seen, since: p.since, probedAt: r.now}
		}
		return false
	}
	if p.since.IsZero() {
		p.since = r.now
	}
	if p.share == 0 {
		p.credit -= int64(n)
	} else {
		free := min(int64(n), max(p.credit, 0))
		p.credit, r.charged = p.credit-free, r.charged+int64(n)-free
	}
	if !r.limit.Ongoing && n > 0 {
		r.unassigned, p.grantedAt = max(0, r.unassigned-n), r.now
	}
	p.share, p.wanted, p.from, p.probedAt = 0, wanted, it.from, r.now
	r.held, r.served = r.held || n == 0, r.served || n > 0
	return n == 0 && r.now.Sub(p.since) >= recentFetchWindow
}

// replayOutcome describes how the replay quota affects the response to a fetch.
type replayOutcome struct {
	served      bool          // the response has counted bytes, so the fetch must not read again
	held        bool          // a partition is held back
	maxDelay    time.Duration // if held: the longest that the fetch may wait
	onlyReplays bool          // the connection reads nothing but replays
}

// endFetchAttempt finishes an attempt and charges the bytes that it has read to the quota.
func (r *coldReadLimiter) endFetchAttempt() replayOutcome {
	if r.charged > 0 {
		r.turn = r.all.rateLimiter.Enqueue(r.charged, r.now)
	}
	if !r.heldAt.IsZero() {
		r.all.throttled.Add(min(max(r.now.Sub(r.heldAt), 0), recentFetchWindow).Seconds())
	}
	r.heldAt = time.Time{}
	if r.held {
		r.heldAt = r.now
	}
	if r.others {
		r.othersAt = r.now
	}
	o := replayOutcome{served: r.served, held: r.held, onlyReplays: r.now.Sub(r.othersAt) >= recentFetchWindow}
	longest := maxColdReadDelay
	if !o.onlyReplays && !r.others {
		longest = shortColdReadDelay
	}
	if o.held {
		o.maxDelay = min(r.all.rateLimiter.DelayUntil(r.turn, r.now), longest)
	}
	return o
}

// read reads one partition of a fetch. A nil coldReadLimiter limits nothing.
func (r *coldReadLimiter) read(it *fetchItem, q replica.ReadRequest) (replica.ReadResult, error) {
	if r == nil {
		return it.part.Read(q)
	}
	if q.Replay = r.readLimitFor(it); q.Replay == nil {
		q.MaxBytes, q.WholeFirst = 0, false // the response still needs its offsets
		return it.part.Read(q)
	}
	res, err := it.part.Read(q)
	if r.countBytesRead(it, res.Slice.Len()) {
		it.part.RecordThrottledFetch(it.from)
	}
	return res, err
}
