package quota

import (
	"hash/maphash"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/config"
)

const (
	// maxBuckets bounds the memory for each kind, since clients choose their ids. Accounts beyond
	// the limit share their rule's bucket.
	maxBuckets = 100_000
	// maxWaiting bounds the connections that one bucket remembers.
	maxWaiting = 10_000

	sweepInterval = 10 * time.Second
	// idleTimeout cancels the debt of an unused account, so that a mistyped quota does not block it for days.
	idleTimeout = 10 * time.Minute
	maxDelay    = math.MaxInt32 * time.Millisecond
)

// Limiter tracks usage in one leaky bucket per account. It allows the same burst and reports the same first delays as
// Kafka's sampled windows, but a saturating client then gets an even rate instead of a sawtooth. It is safe for concurrent use.
type Limiter struct {
	window time.Duration
	meters [kinds]bucketSet
}

// bucketSet holds the buckets of one kind.
type bucketSet struct {
	burst float64 // the burst of an idle account, in seconds of its rate
	seed  maphash.Seed

	mu      sync.Mutex
	buckets map[uint64]*bucket // by the hash of the account, whose names may be long
	swept   time.Time
}

type bucket struct {
	level   float64 // units that have not drained yet
	rate    float64
	updated time.Time
	waiting map[uint64]time.Time // connections whose fetch was deferred, and until when
}

// NewLimiter returns a Limiter with empty buckets.
func NewLimiter(c config.Quotas) *Limiter {
	l := &Limiter{window: c.Window}
	burst := float64(max(c.Windows-1, 1)) * c.Window.Seconds()
	for k := range l.meters {
		l.meters[k] = bucketSet{burst: burst, seed: maphash.MakeSeed(), buckets: map[uint64]*bucket{}}
	}
	l.meters[KindMutation].burst = float64(c.MutationWindows) * c.MutationWindow.Seconds()
	return l
}

// Charge records usage and returns the client's throttle time. An amount of 0 only queries the
// throttle time, and a negative amount is a refund.
func (l *Limiter) Charge(now time.Time, limit Limit, amount float64) time.Duration {
	m := &l.meters[limit.Kind]
	m.mu.Lock()
	defer m.mu.Unlock()
	b := m.bucket(now, limit)
	b.level = max(b.level+amount, 0)
	if limit.Kind == KindRequest { // handler time includes stalls that are not the client's fault
		b.level = min(b.level, 2*m.burst*b.rate)
		return min(m.delay(b), l.window)
	}
	return m.delay(b)
}

// FetchAllowance returns either how many bytes a fetch may return, or the throttle time of its
// connection. A connection that has been throttled is served next time regardless of the balance,
// so that consumers that share a quota cannot starve each other.
func (l *Limiter) FetchAllowance(now time.Time, limit Limit, connection uint64) (bytes int, delay time.Duration) {
	m := &l.meters[limit.Kind]
	m.mu.Lock()
	defer m.mu.Unlock()
	b := m.bucket(now, limit)
	_, waited := b.waiting[connection]
	delete(b.waiting, connection)
	if delay = m.delay(b); delay == 0 || waited {
		return int(min(max(m.burst*b.rate-b.level, l.window.Seconds()*b.rate), math.MaxInt32)), 0
	}
	if b.waiting == nil {
		b.waiting = map[uint64]time.Time{}
	}
	if len(b.waiting) < maxWaiting {
		b.waiting[connection] = now.Add(delay)
	}
	return 0, delay
}

// bucket returns the account's bucket, drained up to now.
func (m *bucketSet) bucket(now time.Time, limit Limit) *bucket {
	if now.Sub(m.swept) >= sweepInterval {
		m.sweep(now)
	}
	key := maphash.Comparable(m.seed, limit.account)
	b := m.buckets[key]
	if b == nil && len(m.buckets) >= maxBuckets {
		key = maphash.Comparable(m.seed, limit.rule)
		b = m.buckets[key]
	}
	if b == nil {
		b = &bucket{updated: now}
		m.buckets[key] = b
	}
	if now.After(b.updated) { // callers read the clock before they get the lock
		b.level, b.updated = b.levelAt(now), now
	}
	b.rate = limit.Rate
	return b
}

func (m *bucketSet) sweep(now time.Time) {
	m.swept = now
	maps.DeleteFunc(m.buckets, func(_ uint64, b *bucket) bool {
		maps.DeleteFunc(b.waiting, func(_ uint64, until time.Time) bool { return now.Sub(until) > sweepInterval })
		return b.levelAt(now) == 0 || now.Sub(b.updated) > idleTimeout
	})
}

func (b *bucket) levelAt(now time.Time) float64 {
	return max(b.level-b.rate*now.Sub(b.updated).Seconds(), 0)
}

// delay is the time until the level is back at the burst, in the protocol's whole milliseconds.
func (m *bucketSet) delay(b *bucket) time.Duration {
	seconds := min(max(b.level/b.rate-m.burst, 0), maxDelay.Seconds())
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
}
