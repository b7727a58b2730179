package sim

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// This file maintains the marks of logs that may be missing records. In the product, packages
// storage and replica do this.

// markLogs marks the logs before a registration, given the current image. It returns all causes,
// and whether a log is missing records that another replica may have.
func (n *node) markLogs(im *metadata.Image) (all incomplete.Causes, missesRecords bool) {
	b, known := im.Broker(n.id)
	elsewhere := known && !slices.Contains(n.durable.starts, b.Incarnation)
	for _, p := range n.w.parts {
		t, ok := im.TopicByID(p.topic)
		if !ok || !slices.Contains(t.Partitions[p.index].Replicas, n.id) {
			continue
		}
		switch _, missing := n.disk.Stat(n.dirOf(p)); {
		case !elsewhere:
		case n.durable.unservable[p]:
			delete(n.durable.formerEnds, p)
		case missing != nil:
			n.markClosedLog(p, incomplete.Mark{Causes: incomplete.CauseNewDisk})
		default:
			n.markClosedLog(p, incomplete.Mark{Causes: incomplete.CauseOlderDisk})
		}
		m, missing := commitlog.ReadIncompleteMarkOffline(n.disk, n.dirOf(p))
		all |= m.Causes
		unopened := n.durable.unservable[p] && missing != nil
		missesRecords = missesRecords || len(t.Partitions[p.index].Replicas) > 1 && (m.Causes.IndicatesLoss() || unopened)
	}
	return all, missesRecords
}

func (n *node) markClosedLog(p part, m incomplete.Mark) {
	err := cmp.Or(files.MakeDir(n.disk, n.dirOf(p)), commitlog.UpdateIncompleteMarkOffline(n.disk, n.dirOf(p), m.Merge))
	if err != nil {
		n.w.fail("broker %d: mark %s-%d: %v", n.id, p.name, p.index, err)
	}
}

// suspectsLoss reports whether the broker would register its logs as possibly incomplete after a
// restart.
func (n *node) suspectsLoss() bool {
	return n.durable.suspectedLoss || slices.ContainsFunc(n.w.parts, func(p part) bool {
		m, _ := commitlog.ReadIncompleteMarkOffline(n.disk, n.dirOf(p)) // a missing log has no mark
		return m.Causes != 0
	})
}

func (r *replica) changeMark(change func(incomplete.Mark) incomplete.Mark) {
	if err := r.log.UpdateIncompleteMark(change); err != nil && !isDiskUnwritable(err) {
		r.n.w.fail("%s: mark: %v", r, err)
	}
}

func (n *node) markBehind(p part) {
	if r := n.replicas[p]; r != nil && r.leader == nil {
		r.changeMark(incomplete.Mark{Causes: incomplete.CauseElectedOutOfSync}.Merge)
	}
}

func (n *node) logEnd(p part) (controller.LogEnd, bool) {
	r := n.replicas[p]
	if r == nil {
		last, known := n.durable.formerEnds[p]
		return controller.LogEnd{Replica: n.self(), Unservable: true, BeforeCorruption: known, Epoch: last.Epoch, End: last.End},
			n.durable.unservable[p]
	}
	s := r.state()
	return controller.LogEnd{
		Replica: n.self(), Epoch: s.LastEpoch, End: s.End, HighWatermark: s.HighWatermark,
		Causes: s.Mark.Causes, FirstHole: s.Mark.Holes.From,
	}, true
}

func (r *replica) settleMark() {
	next, losses := r.view.ResolveIncompleteMark(r.n.id, r.log.IncompleteMark(), r.log.End())
	for _, l := range losses {
		r.n.w.reportLoss(r, l)
	}
	r.changeMark(func(incomplete.Mark) incomplete.Mark { return next })
}

func (r *replica) quarantine(k replication.QuarantineRange) {
	if k.Empty() {
		return
	}
	r.n.w.logf("%s sets %v aside", r, k.Range)
	for offset := k.From; offset < k.To; offset++ {
		if x, ok := r.at(offset); ok {
			r.n.durable.quarantined = append(r.n.durable.quarantined, x.value)
		}
	}
	if k.Loss != (incomplete.Loss{}) {
		r.n.w.reportLoss(r, k.Loss)
	}
}

// rebuildRepaired rebuilds a log with holes as soon as its partition has a leader.
func (r *replica) rebuildRepaired() {
	if n := r.n; r.follower != nil && !r.view.IsEligibleLeader(n.id) && r.log.IncompleteMark().HasHoles() {
		r.quarantine(replication.QuarantineRange{From: r.base, To: r.log.End()})
		n.drop(r)
		n.markClosedLog(r.part, incomplete.Mark{Causes: incomplete.CauseRebuilding})
		n.imageChanged()
	}
}

// reportLoss fails the run if a broker reports a loss that no fault can explain.
func (w *World) reportLoss(r *replica, l incomplete.Loss) {
	w.logf("%s tells of a loss: %+v", r, l)
	t := w.oracleOf(r.part)
	t.lossReported = true
	if !w.diskFaultInjected && !t.lossAllowed {
		w.fail("%s tells of a loss, %+v, although nothing can be lost", r, l)
	}
}
