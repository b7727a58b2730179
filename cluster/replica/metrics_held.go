package replica

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// stuckTxnPartitions finds the partitions whose last stable offset stands still behind an open
// transaction. They keep their series in a cluster with more than maxPartitionsWithSeries partitions, because
// the alert for stuck transactions reads them. Ordinary transactions end too soon to get any.
type stuckTxnPartitions struct {
	mu   sync.Mutex
	seen map[partitionOffset]time.Time // when a scrape first saw it
}

type partitionOffset struct {
	p      *Partition
	offset int64
}

// longest takes the last stable offsets that are held back now. It returns those that have stood
// for a minute, at most the maxPartitionsWithSeries oldest.
func (h *stuckTxnPartitions) longest(held []partitionOffset, now time.Time) []partitionOffset {
	h.mu.Lock()
	defer h.mu.Unlock()
	seen := make(map[partitionOffset]time.Time, len(held))
	for _, x := range held {
		seen[x] = cmp.Or(h.seen[x], now)
	}
	h.seen = seen
	held = slices.DeleteFunc(held, func(x partitionOffset) bool { return now.Sub(seen[x]) < time.Minute })
	slices.SortFunc(held, func(a, b partitionOffset) int { // ties must fall alike in each scrape
		return cmp.Or(seen[a].Compare(seen[b]), a.p.topicPartition().Compare(b.p.topicPartition()))
	})
	return held[:min(len(held), maxPartitionsWithSeries)]
}
