package errorstats

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	maxProducersPerOwner, maxProducers = 2048, 16384
	// A producer's statistics expire after producerTTL without a write. When the table is full,
	// producers that have been idle for producerIdleTime are evicted.
	producerTTL, producerIdleTime = 7 * 24 * time.Hour, time.Minute

	// Rates are taken over the last rateSlots slots of slotSeconds each.
	rateSlots, slotSeconds = 6, 10
)

// ProducerStats counts what one client has written to one topic on this broker.
type ProducerStats struct {
	Caller
	Topic                      uuid.UUID
	Records, Bytes, ErrorCount int64
	RecordRate, ByteRate       float64 // per second, over about the last minute
	LastWrite, LastErrorAt     time.Time
	Error                      string // the name of the last error
	Throttles                  int64  // batches after which a quota throttled the producer
	LastThrottle               time.Time
	Acks                       int16 // of the last write
}

type producerKey struct {
	Caller
	topic uuid.UUID
}

func keyOf(who Caller, topic uuid.UUID) producerKey {
	return producerKey{Caller{truncate(who.Principal, maxName), who.Host, truncate(who.ClientID, maxName)}, topic}
}

type producerEntry struct {
	key     producerKey
	first   time.Time
	dropped atomic.Bool

	mu sync.Mutex
	ProducerStats
	slots [rateSlots]struct{ number, records, bytes int64 }
	// failing is the streak of the last error that the cluster caused for this producer, and failed
	// is that error's partition.
	failing *streak
	failed  int32
}

type producerTable struct {
	mu            sync.RWMutex
	all           map[producerKey]*producerEntry
	ownerCounts   ownerCounts
	swept, missed time.Time // missed: when a new producer last did not fit
}

// ProducerCache caches a connection's producer entry, which saves a lookup under a lock that all
// connections share.
type ProducerCache struct{ last atomic.Pointer[producerEntry] }

// ProducedBatch is a batch that a partition has accepted.
type ProducedBatch struct {
	At             time.Time
	Topic          uuid.UUID
	Partition      int32
	Records, Bytes int64
	Throttled      bool
	Acks           int16
}

// AddProducedBatch counts a successful write. It allocates only for a new producer.
func (l *Counters) AddProducedBatch(cache *ProducerCache, who Caller, b ProducedBatch) {
	if l == nil {
		return
	}
	key, w := keyOf(who, b.Topic), cache.last.Load()
	if w == nil || w.key != key || w.dropped.Load() {
		if w = l.producers.find(b.At, key); w == nil {
			return
		}
		cache.last.Store(w)
	}
	if recovered := w.add(b); recovered != nil {
		l.mu.Lock()
		recovered.recovered = true
		l.mu.Unlock()
	}
}

// add counts a write, and returns the streak from which the write shows a recovery, if any.
func (w *producerEntry) add(b ProducedBatch) (recovered *streak) {
	number := b.At.Unix() / slotSeconds
	w.mu.Lock()
	defer w.mu.Unlock()
	w.Records, w.Bytes, w.LastWrite, w.Acks = w.Records+b.Records, w.Bytes+b.Bytes, b.At, b.Acks
	if b.Throttled {
		w.Throttles, w.LastThrottle = w.Throttles+1, b.At
	}
	slot := &w.slots[uint64(number)%rateSlots]
	if slot.number != number {
		slot.number, slot.records, slot.bytes = number, 0, 0
	}
	slot.records, slot.bytes = slot.records+b.Records, slot.bytes+b.Bytes
	if w.failing != nil && w.failed == b.Partition {
		recovered, w.failing = w.failing, nil
	}
	return recovered
}

func (t *producerTable) addError(now time.Time, who Caller, r *ClientError, s *streak) {
	w := t.find(now, keyOf(who, r.WritesTo))
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ErrorCount, w.LastErrorAt, w.Error = w.ErrorCount+1, now, r.Error
	if r.Class.IsClusterFault() {
		w.failing, w.failed = s, r.Partition
	}
}

// find returns a producer's entry, and creates it if necessary. It returns nil if there is no room.
func (t *producerTable) find(now time.Time, key producerKey) *producerEntry {
	t.mu.RLock()
	w := t.all[key]
	t.mu.RUnlock()
	if w != nil {
		return w
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if w = t.all[key]; w != nil {
		return w
	}
	if t.fullLocked(key.owner()) && now.Sub(t.swept).Abs() >= sweepInterval {
		t.makeRoomLocked(now)
	}
	if t.fullLocked(key.owner()) {
		t.missed = now
		return nil
	}
	key.Principal, key.ClientID = strings.Clone(key.Principal), strings.Clone(key.ClientID)
	w = &producerEntry{key: key, first: now}
	t.all[key] = w
	t.ownerCounts[key.owner()]++
	return w
}

func (t *producerTable) fullLocked(o owner) bool {
	return t.ownerCounts[o] >= maxProducersPerOwner || len(t.all) >= maxProducers
}

// makeRoomLocked evicts the older half of the idle producers whose owners have no room left.
func (t *producerTable) makeRoomLocked(now time.Time) {
	type candidate struct {
		*producerEntry
		last time.Time
	}
	var idle []candidate
	for key, w := range t.all {
		if last := w.lastSeen(); t.fullLocked(key.owner()) && now.Sub(last) > producerIdleTime {
			idle = append(idle, candidate{w, last})
		}
	}
	slices.SortFunc(idle, func(a, b candidate) int { return a.last.Compare(b.last) })
	for _, w := range idle[:(len(idle)+1)/2] {
		w.dropped.Store(true)
		delete(t.all, w.key)
		t.ownerCounts.release(w.key.owner())
	}
	t.swept = now
}

func (w *producerEntry) lastSeen() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.MaxFunc([]time.Time{w.first, w.LastWrite, w.LastErrorAt}, time.Time.Compare)
}

// Producers lists the producers of the chosen topics. The list is partial if a producer of any
// topic has recently not fitted in the table.
func (l *Counters) Producers(chosen func(uuid.UUID) bool) (all []ProducerStats, partial bool) {
	now, t := l.now(), &l.producers
	t.mu.RLock()
	defer t.mu.RUnlock()
	for key, w := range t.all {
		if chosen(key.topic) && now.Sub(w.lastSeen()) < producerTTL {
			all = append(all, w.report(now))
		}
	}
	return all, now.Sub(t.missed) < time.Hour
}

func (w *producerEntry) report(now time.Time) ProducerStats {
	w.mu.Lock()
	defer w.mu.Unlock()
	out, oldest := w.ProducerStats, now.Unix()/slotSeconds-rateSlots+1
	out.Caller, out.Topic = w.key.sanitized(), w.key.topic
	seconds := max(time.Second, min(now.Sub(w.first), now.Sub(time.Unix(oldest*slotSeconds, 0)))).Seconds()
	for _, slot := range w.slots {
		if slot.number >= oldest {
			out.RecordRate += float64(slot.records) / seconds
			out.ByteRate += float64(slot.bytes) / seconds
		}
	}
	return out
}
