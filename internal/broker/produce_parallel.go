package broker

import (
	"runtime"
	"time"

	"github.com/karstlog/karst/protocol"
)

// Each connection is served by one goroutine, which would limit a producer to one core. A request
// that turns out to be slow, because it is large or compressed or the kernel must allocate memory
// for it, therefore appends its remaining partitions in parallel on idle cores. The handler returns
// only when all of them are appended, so each partition keeps the order of the requests.
const (
	// A request gets one helper goroutine for each helperWork of remaining work, estimated from its
	// progress in the first slowAfter. Less work would not pay for waking a thread.
	slowAfter  = 100 * time.Microsecond
	helperWork = 200 * time.Microsecond
	maxHelpers = 3
)

// appendInParallel appends the records of all p.waits.
func (p *produce) appendInParallel(r *protocol.ProduceRequest) {
	p.nextWait.Store(0)
	// A transactional request gets no helpers, because only one goroutine may use its
	// verifications.
	if len(p.waits) < 3 || r.HasTransactionalID || p.call.IsTimedForQuota() {
		p.appendRemainingPartitions(r, p)
		return
	}
	var took time.Duration
	for began := time.Now(); took < slowAfter; took = time.Since(began) {
		if !p.appendNextPartition(r, p) {
			p.wakes.WakeAll()
			return
		}
	}
	done := int(p.nextWait.Load())
	left := len(p.waits) - done
	wanted := min(maxHelpers, left-1, int(took/time.Duration(done)*time.Duration(left)/helperWork))
	p.api.slow.Add(1)
	for ; wanted > 0 && int(p.api.slow.Load()) < runtime.GOMAXPROCS(0); wanted-- {
		p.startHelper(r)
	}
	p.appendRemainingPartitions(r, p)
	p.api.slow.Add(-1)
	p.helpers.Wait()
}

// startHelper starts a goroutine that appends partitions of this request. The goroutine takes its
// working state from the pool of produce requests.
func (p *produce) startHelper(r *protocol.ProduceRequest) {
	h := p.api.pool.Get().(*produce)
	h.api, h.call, h.opts = p.api, p.call, p.opts
	h.opts.Wakes = &h.wakes
	p.api.slow.Add(1)
	p.helpers.Go(func() {
		h.appendRemainingPartitions(r, p)
		h.api.slow.Add(-1)
		h.recycle()
	})
}

// appendRemainingPartitions appends partitions of a request until none is left, and then wakes
// their followers.
func (p *produce) appendRemainingPartitions(r *protocol.ProduceRequest, of *produce) {
	for p.appendNextPartition(r, of) {
	}
	p.wakes.WakeAll()
}

// appendNextPartition appends the next partition of a request. It returns false if none is left.
func (p *produce) appendNextPartition(r *protocol.ProduceRequest, of *produce) bool {
	i := int(of.nextWait.Add(1)) - 1
	if i >= len(of.waits) {
		return false
	}
	of.waits[i].err = p.appendPartition(r, &of.waits[i])
	return true
}
