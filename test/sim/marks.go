package sim

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/mark"
)

// The shell around the marks of logs: what packages storage and replica do in the product.

// markLogs marks the logs before a registration, given the current image. It returns all causes,
// and whether a log lacks records that another replica may have.
func (n *node) markLogs(im *metadata.Image) (all mark.Causes, lacks bool) {
	b, known := im.Broker(n.id)
	elsewhere := known && !slices.Contains(n.kept.starts, b.Incarnation)
	for _, p := range n.w.parts {
		t, ok := im.TopicByID(p.topic)
		if !ok || !slices.Contains(t.Partitions[p.index].Replicas, n.id) {
			continue
		}
		switch _, missing := n.disk.Stat(n.dirOf(p)); {
		case !elsewhere:
		case n.kept.unservable[p]:
			delete(n.kept.formerEnds, p)
		case missing != nil:
			n.markAtRest(p, mark.Mark{Causes: mark.NewDisk})
		default:
			n.markAtRest(p, mark.Mark{Causes: mark.OlderDisk})
		}
		m, missing := commitlog.MarkAtRest(n.disk, n.dirOf(p))
		all |= m.Causes
		unopened := n.kept.unservable[p] && missing != nil
		lacks = lacks || len(t.Partitions[p.index].Replicas) > 1 && (m.Causes.Lacks() || unopened)
	}
	return all, lacks
}

func (n *node) markAtRest(p part, m mark.Mark) {
	err := cmp.Or(files.MakeDir(n.disk, n.dirOf(p)), commitlog.ChangeMarkAtRest(n.disk, n.dirOf(p), m.Merge))
	if err != nil {
		n.w.fail("broker %d: mark %s-%d: %v", n.id, p.name, p.index, err)
	}
}

// inDoubt reports whether the broker's next start would have no proof.
func (n *node) inDoubt() bool {
	return n.kept.doubts || slices.ContainsFunc(n.w.parts, func(p part) bool {
		m, _ := commitlog.MarkAtRest(n.disk, n.dirOf(p)) // a missing log has no mark
		return m.Causes != 0
	})
}

func (r *replica) changeMark(change func(mark.Mark) mark.Mark) {
	if err := r.log.ChangeMark(change); err != nil && !isRefusal(err) {
		r.n.w.fail("%s: mark: %v", r, err)
	}
}

func (n *node) markBehind(p part) {
	if r := n.replicas[p]; r != nil && r.leader == nil {
		r.changeMark(mark.Mark{Causes: mark.Behind}.Merge)
	}
}

func (n *node) logEnd(p part) (controller.LogEnd, bool) {
	r := n.replicas[p]
	if r == nil {
		last, known := n.kept.formerEnds[p]
		return controller.LogEnd{Replica: n.self(), Unservable: true, Former: known, Epoch: last.Epoch, End: last.End},
			n.kept.unservable[p]
	}
	s := r.state()
	return controller.LogEnd{
		Replica: n.self(), Epoch: s.LastEpoch, End: s.End, HighWatermark: s.HighWatermark,
		Causes: s.Mark.Causes, FirstHole: s.Mark.Holes.From,
	}, true
}

func (r *replica) settleMark() {
	next, losses := r.view.SettleMark(r.n.id, r.log.Mark(), r.log.End())
	for _, l := range losses {
		r.n.w.tell(r, l)
	}
	r.changeMark(func(mark.Mark) mark.Mark { return next })
}

func (r *replica) keepAside(k partition.Keep) {
	if k.Empty() {
		return
	}
	r.n.w.logf("%s sets %v aside", r, k.Range)
	for offset := k.From; offset < k.To; offset++ {
		if x, ok := r.at(offset); ok {
			r.n.kept.aside = append(r.n.kept.aside, x.value)
		}
	}
	if k.Loss != (mark.Loss{}) {
		r.n.w.tell(r, k.Loss)
	}
}

// replaceRepaired copies a log with holes again, as soon as it has a leader.
func (r *replica) replaceRepaired() {
	if n := r.n; r.follower != nil && !r.view.Eligible(n.id) && r.log.Mark().HasHoles() {
		r.keepAside(partition.Keep{From: r.base, To: r.log.End()})
		n.drop(r)
		n.markAtRest(r.part, mark.Mark{Causes: mark.Recopied})
		n.imageChanged()
	}
}

// tell fails if a loss is told although nothing has happened that could explain it.
func (w *World) tell(r *replica, l mark.Loss) {
	w.logf("%s tells of a loss: %+v", r, l)
	t := w.truthOf(r.part)
	t.told = true
	if !w.diskHarmed && !t.exposed {
		w.fail("%s tells of a loss, %+v, although nothing can be lost", r, l)
	}
}
