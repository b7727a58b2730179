package sim

import (
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
)

// This file has the planned leader changes that begin with a handover. Other leader changes in the
// simulator have none, so they can lose records with acks=1.
//
// The invariant: if a handover has completed and its hold has not expired, the successor begins to
// lead with every record that the old leader has acknowledged with acks=1, before or afterwards.

// HandoverCounts counts what has happened to handovers.
type HandoverCounts struct {
	HandedOver   int64 // successors that were checked
	HeldWrites   int64
	ExpiredHolds int64
}

// handover is what the checker knows about the last handover of a partition.
type handover struct {
	controller.Handover
	completed, expired bool
	ackedEnd           int64 // of the old leader's writes with acks=1
	successorEnd       int64 // -1 until the successor leads
}

// changeLeader has a random broker drain the leader of a partition. Unless f is
// FaultPlannedLeaderChange, one of the participants is killed before, during or just after the
// handover.
func (w injector) changeLeader(f Fault, caller *node) {
	leader := w.someLeader()
	if leader == nil || !caller.up {
		return
	}
	v := caller.view()
	drain, _, err := v.DrainBroker(leader.id, true)
	// Without the draining flag, nobody has to undo the drain.
	cmds := []metadata.Command{metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: drain.Changes}}
	handovers := v.Handovers(cmds)[leader.id]
	if err != nil || len(handovers) == 0 {
		return
	}
	w.logf("broker %d asks broker %d to hand over: %+v", caller.id, leader.id, handovers)
	left, proposed := len(handovers), false
	propose := func() {
		if !proposed {
			proposed = true
			caller.propose(cmds, func([]error, error) {})
		}
	}
	respond := func() {
		if left--; left == 0 {
			w.net.send(leader.conn(caller, toControl), func() { caller.schedule(0, propose) })
		}
	}
	runID := caller.runID
	w.net.request(caller.conn(leader, toControl), func() {
		leader.deliver(func() {
			for _, h := range handovers {
				leader.handOver(h, func() {
					if caller.runID == runID {
						respond()
					}
				})
			}
		})
	})
	caller.schedule(replication.HandoverWait, propose)
	victim := map[Fault]*node{
		FaultKillOldLeader: leader, FaultKillSuccessor: w.nodeByID(handovers[0].Successor), FaultKillProposer: caller,
	}[f]
	if victim != nil {
		w.after(w.between(0, 8*time.Millisecond), func() { w.stop(victim, victim.crash) })
	}
}

// handOver holds a partition's writes, and calls done when the successor has caught up.
func (n *node) handOver(h controller.Handover, done func()) {
	t, _ := n.w.newestImage().TopicByID(h.TopicID)
	r := n.replicas[part{t.ID, t.Name, h.Partition}]
	if r == nil || r.leader == nil || r.view.LeaderEpoch != h.LeaderEpoch || r.view.PartitionEpoch != h.PartitionEpoch {
		return // the proposer times out
	}
	lead, end, deadline := r.leader, r.log.End(), n.w.now+replication.HandoverWait
	lead.HoldWrites(n.mono())
	record := &handover{Handover: h, ackedEnd: r.ackedEnd, successorEnd: -1}
	n.w.oracleOf(r.part).handover = record
	var poll func()
	poll = func() {
		switch {
		case r.leader != lead || n.w.now > deadline:
		case lead.HasReplicated(h.Successor, end):
			record.completed = true
			done()
		default:
			n.schedule(time.Millisecond, poll)
		}
	}
	poll()
}

// holds reports whether writes with acks=1 must wait.
func (r *replica) holds() bool {
	if r.leader == nil {
		return false
	}
	left, expired := r.leader.WriteHoldRemaining(r.n.mono())
	if expired {
		r.n.w.handovers.ExpiredHolds++
		if h := r.n.w.oracleOf(r.part).handover; h != nil && h.LeaderEpoch == r.view.LeaderEpoch {
			h.expired = true
		}
	}
	return left > 0
}

// afterHold runs a write with acks=1 when no hold is in effect, in the order of arrival.
func (r *replica) afterHold(write func()) {
	if len(r.held) == 0 && !r.holds() {
		write()
		return
	}
	r.n.w.handovers.HeldWrites++
	if r.held = append(r.held, write); len(r.held) == 1 {
		r.releaseHeld()
	}
}

func (r *replica) releaseHeld() {
	if r.holds() {
		r.n.schedule(5*time.Millisecond, r.releaseHeld)
		return
	}
	for _, write := range r.held {
		write()
	}
	r.held = nil
}

// noteAcked records a write that the leader has acknowledged with acks=1.
func (r *replica) noteAcked(end int64) {
	r.ackedEnd = max(r.ackedEnd, end)
	if h := r.n.w.oracleOf(r.part).handover; h != nil && h.LeaderEpoch == r.view.LeaderEpoch {
		h.ackedEnd = r.ackedEnd
		r.checkHandover(h)
	}
}

// noteSuccessor checks a new leader, if it was elected from the state that a handover has prepared.
func (r *replica) noteSuccessor() {
	r.ackedEnd = 0
	h := r.n.w.oracleOf(r.part).handover
	if h != nil && h.completed && h.Successor == r.n.id && r.view.PartitionEpoch == h.PartitionEpoch+1 {
		h.successorEnd = r.log.End()
		r.n.w.handovers.HandedOver++
		r.checkHandover(h)
	}
}

func (r *replica) checkHandover(h *handover) {
	if h.successorEnd >= 0 && h.successorEnd < h.ackedEnd && !h.expired {
		r.n.w.fail("%s: the successor's log ended at %d, but records up to %d were acknowledged: %+v",
			r, h.successorEnd, h.ackedEnd, h.Handover)
	}
}
