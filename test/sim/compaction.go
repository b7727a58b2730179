package sim

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/incomplete"
)

// Each broker compacts its own replicas with the real compactor, at its own times and by its own
// clock. Tombstones and markers expire so soon that most faults outlast them.

const compactEvery = 250 * time.Millisecond

var errInterrupted = errors.New("the pass was interrupted")

// runCleaner periodically compacts the node's logs.
func (n *node) runCleaner() {
	for _, r := range n.sortedReplicas() {
		if r.log.Config().Compact && !n.cannotWrite() && n.w.now >= n.cleansFrom && n.w.chance(0.7) {
			r.compact()
		}
	}
	n.schedule(n.w.between(compactEvery/2, compactEvery*3/2), n.runCleaner)
}

// compact makes one pass. Some passes have too small a map for their keys, and some end midway.
func (r *replica) compact() {
	w := r.n.w
	o := commitlog.CompactOptions{Now: r.n.wall(), MaxBytes: 1 << 20}
	if w.chance(0.1) {
		o.MaxBytes = 0
	}
	if w.chance(0.1) {
		budget := w.rng.Int64N(2*r.log.Size() + 1)
		o.Throttle = func(_ context.Context, n int64) error {
			if budget -= n; budget < 0 {
				return errInterrupted
			}
			return nil
		}
	}
	stats, err := r.log.Compactor().Run(context.Background(), o)
	if err != nil && !errors.Is(err, errInterrupted) {
		w.fail("%s: compaction: %v", r, err)
	}
	if stats.Read > 0 {
		w.logf("%s compacts up to %d, %d bytes to %d: %v", r, stats.To, stats.Before, stats.After, err)
		w.compactionPasses++
	}
	if err := r.log.Trash().UnlinkExpired(o.Now); err != nil {
		w.fail("%s: unlink: %v", r, err)
	}
}

// keepFrom returns the offset from which the compactor must keep tombstones and markers, because
// followers are about to fetch them.
func (r *replica) keepFrom() int64 {
	if r.leader == nil {
		return math.MaxInt64
	}
	below, _ := r.log.TombstoneRemovals().OffsetAndVersion()
	return r.leader.RetainTombstonesFrom(below)
}

// rebuild executes the result of Follower.CheckRebuild. The old log is dropped immediately, so no check
// can rely on it.
func (r *replica) rebuild() {
	f := r.follower
	if a := f.CheckRebuild(r.state(), r.n.mono()); a.Kind == replication.ActionRebuild {
		r.rebuildLog()
	} else if a.Resign {
		r.resign()
	}
	if f.Phase() == replication.PhaseAwaitingRebuild {
		r.n.schedule(time.Second, func() {
			if r.follower == f {
				r.rebuild()
			}
		})
	}
}

func (r *replica) rebuildLog() {
	n := r.n
	n.w.logf("%s has the offsets %d to %d, and is copied again", r, r.log.Start(), r.log.End())
	n.drop(r)
	n.markClosedLog(r.part, incomplete.Mark{Causes: incomplete.CauseRebuilding})
	n.imageChanged()
	if r := n.replicas[r.part]; r != nil {
		r.tail = replication.UnverifiedLogTail()
	}
}

// resign removes a follower that is missing records from the ISR and the ELR.
func (r *replica) resign() {
	n := r.n
	if c, ok := n.view().ResignReplica(n.id, controller.TopicPartition{Topic: r.part.name, Partition: r.part.index}); ok {
		n.w.logf("%s lacks records and resigns", r)
		n.proposeOne(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{c}}, func(error) {})
	}
}

// longOutage stops a broker for many times delete.retention.ms. The broker may return to a slow
// network, and its catch-up then overlaps several compaction passes and other faults.
func (w injector) longOutage(n *node) {
	if !n.up {
		return
	}
	if w.chance(0.3) {
		n.losePower()
	} else {
		n.crash()
	}
	runID := n.runID
	w.after(w.between(time.Second, 3*time.Second), func() {
		if n.runID != runID || n.up {
			return
		}
		n.start()
		if w.healed || w.chance(0.4) {
			return
		}
		for _, m := range w.nodes {
			l := link{m.host, n.host}
			w.net.delay[l] = w.between(10*time.Millisecond, 100*time.Millisecond)
			w.after(3*time.Second, func() { delete(w.net.delay, l) })
		}
	})
}
