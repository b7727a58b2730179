package replica

import (
	"context"
	"time"
)

// With karst.durability=fsync, a write with acks=1 is acknowledged before its sync, and becomes
// visible only after it. On a Kafka leader without followers, it is visible immediately. Clients
// rely on that when they produce and then ask for the end of the log. Such requests therefore wait
// for the sync. If the leader has in-sync followers, Kafka gives no such guarantee, and nothing
// waits.
//
// On a partition with one replica, such a write requests its sync only if a fetch is waiting.
// Otherwise the log's periodic flush covers many writes at a time, which is much cheaper.

// pendingWritesLimit bounds that wait, so that a stalled disk does not block reads.
const pendingWritesLimit = time.Second

// UnsyncedWrites collects the acknowledged records that a request must see, but that are not synced
// yet. The zero value is empty.
type UnsyncedWrites []pendingWrite

type pendingWrite struct {
	p    *Partition
	role *role
	end  int64
}

// Add adds the records of p for which only this broker's sync is missing.
func (w *UnsyncedWrites) Add(p *Partition) {
	if p.log != nil {
		w.AddAboveHighWatermark(p, p.log.HighWatermark())
	}
}

// AddAboveHighWatermark is Add for a request that has already seen the given high watermark.
func (w *UnsyncedWrites) AddAboveHighWatermark(p *Partition, highWatermark int64) {
	r, end := p.role.Load(), p.ackedUnsynced.Load()
	if end <= highWatermark || r.checkLeader() != nil || len(r.meta.ISR) > 1 || len(r.meta.ELR) > 0 {
		return
	}
	end = min(end, p.log.End())
	if highWatermark < end && p.isrShrunkError(r) == nil && p.log.CheckWritable() == nil {
		*w = append(*w, pendingWrite{p, r, end})
	}
}

// Wait requests the syncs, and returns when the records are visible or after pendingWritesLimit.
func (w UnsyncedWrites) Wait(ctx context.Context) {
	if len(w) == 0 {
		return
	}
	for _, x := range w {
		x.p.env.requestSync(x.p.log)
	}
	ctx, cancel := context.WithTimeout(ctx, pendingWritesLimit)
	defer cancel()
	for _, x := range w {
		_ = x.p.WaitCommitted(ctx, x.role.meta.LeaderEpoch, x.end) // the request reports any error itself
	}
}

// noteAckedUnsynced records the end of an append that is acknowledged before its sync.
func (p *Partition) noteAckedUnsynced(end int64) {
	for {
		old := p.ackedUnsynced.Load()
		if old >= end || p.ackedUnsynced.CompareAndSwap(old, end) {
			return
		}
	}
}

func (p *Partition) hasParkedFetch() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.parked.head != nil
}

// syncAckedWrites requests the sync that an append has left to the periodic flush.
func (p *Partition) syncAckedWrites() {
	if end := p.ackedUnsynced.Load(); end > 0 && p.log.SyncedEnd() < min(end, p.log.End()) {
		p.env.requestSync(p.log)
	}
}
