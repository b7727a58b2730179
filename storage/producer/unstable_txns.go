package producer

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
)

// openTxn is a transaction without its marker.
type openTxn struct{ first, producerID int64 }

// doneTxn is a transaction whose marker may not have reached all replicas: it still holds back the stable offset.
type doneTxn struct{ first, marker int64 }

// UnstableTxns holds the transactions that limit a log's last stable offset. It has its own lock,
// so that the high watermark can move during an append.
type UnstableTxns struct {
	droppedBelow atomic.Int64 // see ProducersDroppedBelow; stored here because it is also read without the lock

	first atomic.Int64 // see FirstUnstableOffset
	mu    struct {
		sync.Mutex
		open []openTxn // ordered by first offset
		done []doneTxn // ordered by the marker's offset
	}
}

// NewUnstableTxns returns an empty list. first is what FirstUnstableOffset reports until the list
// changes: -1, or the value from the last clean shutdown.
func NewUnstableTxns(first int64) *UnstableTxns {
	t := &UnstableTxns{}
	t.first.Store(first)
	return t
}

// FirstUnstableOffset returns the first offset of the oldest transaction that is open or whose marker is not replicated, or -1.
// Kafka: ProducerStateManager.firstUnstableOffset.
func (t *UnstableTxns) FirstUnstableOffset() int64 { return t.first.Load() }

func (t *UnstableTxns) begin(o openTxn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i, _ := slices.BinarySearchFunc(t.mu.open, o, func(a, b openTxn) int { return cmp.Compare(a.first, b.first) })
	t.mu.open = slices.Insert(t.mu.open, i, o)
	t.updateFirstLocked()
}

func (t *UnstableTxns) end(producerID int64, d doneTxn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.open = slices.DeleteFunc(t.mu.open, func(o openTxn) bool { return o.producerID == producerID })
	t.mu.done = append(t.mu.done, d)
	t.updateFirstLocked()
}

// AdvanceHighWatermark drops the transactions whose marker lies below the high watermark.
func (t *UnstableTxns) AdvanceHighWatermark(highWatermark int64) {
	if t.first.Load() < 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	n := 0
	for n < len(t.mu.done) && t.mu.done[n].marker < highWatermark {
		n++
	}
	t.mu.done = slices.Delete(t.mu.done, 0, n)
	t.updateFirstLocked()
}

// stableAfter returns the last stable offset to store in the index entry of a producer's aborted
// transaction: the first offset of the oldest other open transaction, or else one past the marker
// (ProducerStateManager.lastStableOffset).
func (t *UnstableTxns) stableAfter(producerID, marker int64) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.mu.open {
		if o.producerID != producerID {
			return o.first
		}
	}
	return marker + 1
}

func (t *UnstableTxns) updateFirstLocked() {
	first := int64(math.MaxInt64)
	if len(t.mu.open) > 0 {
		first = t.mu.open[0].first
	}
	for _, d := range t.mu.done {
		first = min(first, d.first)
	}
	if first == math.MaxInt64 {
		first = -1
	}
	t.first.Store(first)
}
