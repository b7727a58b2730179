package sim

import (
	"errors"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// This file drives the comparison of log start offsets between replicas. In the product, package
// replica does this.

func (r *replica) agreedStart() int64 {
	return r.log.StartState().AgreedStart()
}

func (r *replica) appliesRetention() bool { return r.leader != nil && r.leader.Confirmed(r.n.mono()) }

// checkRefill fails the run if a replica is refilled without a reason. Valid reasons are that an
// earlier release has emptied a log, that a disk fault was injected, or that this log has no batch
// with which to verify its start offset.
func (r *replica) checkRefill() {
	if w := r.n.w; !w.oracleOf(r.part).emptied && !w.diskFaultInjected && r.log.LastEpoch() >= 0 {
		w.fail("%s starts at %d, and is copied again without need", r, r.log.Start())
	}
}

func (r *replica) takeOver() {
	n := r.n
	if !n.w.oracleOf(r.part).emptied && !n.w.diskFaultInjected {
		n.w.fail("%s starts at %d, and replaces its leader without need", r, r.log.Start())
	}
	name := controller.TopicPartition{Topic: r.part.name, Partition: r.part.index}
	if c, ok := n.view().TakeOverLeadership(n.id, name, r.view.LeaderEpoch); ok {
		n.w.logf("%s takes over", r)
		changes := []metadata.PartitionChange{c}
		n.proposeOne(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes}, func(error) {})
	}
}

// emptyReplicas makes a broker delete its committed records without any request or agreement, as an
// earlier release could. The broker is then upgraded, alone or with all others.
func (w injector) emptyReplicas(n *node) {
	if !w.inSync() || !startsAgree(w.World) {
		return
	}
	for _, r := range n.sortedReplicas() {
		c := r.log.Config()
		c.Replicated = false
		r.log.SetConfig(c)
		r.advanceStart(r.log.HighWatermark())
		if err := errors.Join(r.log.ApplyRetention(n.wall()), r.log.Sync()); err != nil {
			w.fail("%s: %v", r, err)
		}
		w.oracleOf(r.part).emptied = true
	}
	all := w.chance(0.6)
	for _, m := range w.nodes {
		if all || m == n {
			m.crash()
			m.start()
		}
	}
}

// startsAgree reports whether all replicas of each partition run, and start at the same offset.
func startsAgree(w *World) bool {
	for t := range w.newestImage().Topics() {
		for i, m := range t.Partitions {
			starts := map[int64]bool{}
			for _, id := range m.Replicas {
				r := w.nodeByID(id).replicas[part{t.ID, t.Name, int32(i)}]
				if r == nil {
					return false
				}
				starts[r.log.Start()] = true
			}
			if len(starts) > 1 {
				return false
			}
		}
	}
	return true
}
