package launch

import (
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/memory"
)

const (
	// largeHeap is the live heap from which a collection delays a failover noticeably.
	largeHeap = 64 << 20
	// failoverTime is how long the collector leaves more room after another broker's death.
	failoverTime = 3 * time.Second
)

// headroom keeps a collection out of a failover. With 100,000 partitions it would take as long as
// the failover itself. A memory limit still holds.
type headroom struct{ given atomic.Bool }

func (h *headroom) brokerGone() {
	if memory.LiveHeap() >= largeHeap {
		h.give(func(end func()) { time.AfterFunc(failoverTime, end) })
	}
}

// give lets the heap grow by its live size once more, until later calls its argument.
func (h *headroom) give(later func(end func())) {
	if !h.given.CompareAndSwap(false, true) {
		return
	}
	usual := debug.SetGCPercent(1000) // there is no call that only reads it
	if usual >= 0 {
		debug.SetGCPercent(usual + 100)
	} else {
		debug.SetGCPercent(usual)
	}
	later(func() {
		debug.SetGCPercent(usual)
		h.given.Store(false)
	})
}
