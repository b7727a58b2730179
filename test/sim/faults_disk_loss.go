package sim

import (
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/inspect"
)

// In these worlds, any number of disks can lose data, so no replication could keep every record.
// One invariant replaces the other checks: a committed record that a fault has left on some disk is
// still served or is quarantined, and a partition that is missing a committed record has reported a
// loss.

// diskLossOracle checks that invariant.
type diskLossOracle struct {
	committed map[int64]recordLocation // by value
	destroyed map[int64]bool           // values whose last copy a fault has destroyed
	// unnoticed has the partitions of a disk that was rolled back to a moment within its broker's
	// last run. Only another replica can reveal such a rollback.
	unnoticed map[part]bool
	snapshots map[*node]diskImage
}

type recordLocation struct {
	part   part
	offset int64
}

func newDiskLossOracle() *diskLossOracle {
	return &diskLossOracle{map[int64]recordLocation{}, map[int64]bool{}, map[part]bool{}, map[*node]diskImage{}}
}

func (l *diskLossOracle) noteCommitted(r *replica, from, to int64) {
	for offset := from; offset < to && r.leader != nil; offset++ {
		if x, ok := r.at(offset); ok && x.kind == data {
			l.committed[x.value] = recordLocation{r.part, offset}
		}
	}
}

// absent lists the committed values that are neither quarantined nor in a log for which counts
// returns true.
func (l *diskLossOracle) absent(w *World, counts func(*node, part) bool) (values []int64) {
	have := maps.Clone(l.destroyed)
	for _, n := range w.nodes {
		for _, value := range n.durable.quarantined {
			have[value] = true
		}
		for _, p := range w.parts {
			for _, x := range n.contentsOf(p).recs {
				have[x.value] = have[x.value] || counts(n, p)
			}
		}
	}
	return slices.DeleteFunc(sortedKeys(l.committed), func(value int64) bool { return have[value] })
}

func anyLog(*node, part) bool { return true }

func (l *diskLossOracle) requirePreserved(w *World, counts func(*node, part) bool) {
	if lost := l.absent(w, counts); len(lost) > 0 {
		at := l.committed[lost[0]]
		w.fail("%d committed records are neither served nor kept aside, the first at offset %d of %s-%d",
			len(lost), at.offset, at.part.name, at.part.index)
	}
}

func (l *diskLossOracle) checkFinalState(w *World) {
	leads := func(n *node, p part) bool { return n.replicas[p] != nil && n.replicas[p].leader != nil }
	l.requirePreserved(w, leads)
	for _, value := range sortedKeys(l.committed) {
		at := l.committed[value]
		for _, n := range w.nodes { // any replica may be the next leader
			r := n.replicas[at.part]
			if r == nil || w.oracleOf(at.part).lossReported || l.unnoticed[at.part] {
				continue
			}
			if x, _ := r.at(at.offset); x.value != value {
				w.fail("%s lacks committed offset %d, and nobody was told", r, at.offset)
			}
		}
	}
}

// injectDiskLoss stops a broker, applies a fault to its disk, and restarts it. Often the other
// replicas stop first, so that the broker is the last one in sync.
func (w injector) injectDiskLoss(f Fault, n *node) {
	if f == FaultSnapshotDisks {
		for _, n := range w.nodes {
			w.diskLossOracle.snapshots[n] = n.takeImage()
		}
		return
	}
	p, wait := w.parts[w.rng.IntN(len(w.parts))], time.Duration(0)
	if t, ok := w.newestImage().TopicByID(p.topic); ok && w.chance(0.7) {
		replicas := t.Partitions[p.index].Replicas
		n, wait = w.nodeByID(replicas[w.rng.IntN(len(replicas))]), w.between(200*time.Millisecond, time.Second)
		for _, id := range replicas {
			if other := w.nodeByID(id); other != n && other.up {
				w.crashOrStop(other)
				w.after(wait, func() { w.restartLater(other) })
			}
		}
	}
	w.after(wait, func() {
		if w.healed || !n.up {
			return
		}
		former := map[part]replication.LogState{}
		for q, r := range n.replicas {
			former[q] = r.state()
		}
		w.crashOrStop(n)
		w.diskLossOracle.requirePreserved(w.World, anyLog)
		w.logf("broker %d: %s (%s-%d)", n.id, f, p.name, p.index)
		w.diskFaultInjected = true
		if err := n.applyDiskFault(f, p, former[p]); err != nil {
			w.fail("broker %d: %s: %v", n.id, f, err)
		}
		n.recoverDisk(true)
		for _, value := range w.diskLossOracle.absent(w.World, anyLog) {
			w.diskLossOracle.destroyed[value] = true
		}
		w.restartLater(n)
	})
}

func (w injector) crashOrStop(n *node) {
	if w.chance(0.5) {
		n.crash()
	} else {
		w.logf("broker %d stops at once", n.id)
		n.stop()
	}
}

// applyDiskFault changes the log directory of a stopped broker. Its metadata log stays.
func (n *node) applyDiskFault(f Fault, p part, was replication.LogState) error {
	switch snapshot, ok := n.w.diskLossOracle.snapshots[n]; {
	case f == FaultEmptyDisk:
		n.w.diskLossOracle.snapshots[n] = n.takeImage() // the disk was only left unmounted, and may return
		n.disk = vfs.NewMem(n.w.rng.Uint64())
		n.format()
	case f == FaultOlderDisk && ok:
		if b, _ := n.w.newestImage().Broker(n.id); slices.Contains(snapshot.durable.starts, b.Incarnation) {
			for _, q := range n.w.parts {
				n.w.diskLossOracle.unnoticed[q] = true
			}
		}
		return n.restoreImage(snapshot)
	case f == FaultOlderDisk || len(n.segments(p)) == 0:
	case f == FaultRepairedLog:
		return n.corruptAndRepair(p)
	default:
		n.durable.unservable[p], n.durable.suspectedLoss = true, true
		if n.durable.clean && was.End > 0 && was.Mark.Causes.PreservesLogEnd() {
			n.durable.formerEnds[p] = replication.EpochEnd{Epoch: was.LastEpoch, End: was.End}
		}
		if err := n.disk.RemoveAll(n.dirOf(p)); err != nil || n.w.chance(0.6) {
			return err
		}
		n.repairMissing(p)
	}
	return nil
}

// corruptAndRepair changes the last byte of one batch, and runs the real repair.
func (n *node) corruptAndRepair(p part) error {
	segments := n.segments(p)
	name := segments[n.w.rng.IntN(len(segments))]
	content, err := files.ReadIfExists(n.disk, name)
	b, _, bad := batch.SplitFirst(content[wholeBatches(content[:n.w.rng.IntN(len(content))]):])
	if err != nil || bad != nil {
		return err
	}
	b[len(b)-1]++
	if err := vfs.WriteSynced(n.disk, name, content); err != nil {
		return err
	}
	_, err = inspect.Repair(n.disk, n.dirOf(p), false)
	end, endErr := commitlog.ReadEndOffsetOffline(n.disk, n.dirOf(p))
	at := n.durable.checkpoints[p]
	n.durable.checkpoints[p] = checkpoint{hw: min(at.hw, end.End), start: at.start}
	return errors.Join(err, endErr)
}

// repairMissing simulates the repair of a missing directory, which leaves an empty log at its
// recorded end.
func (n *node) repairMissing(p part) {
	at := n.durable.checkpoints[p]
	end := max(at.recovery, at.hw)
	m := incomplete.Mark{Causes: incomplete.CauseRepaired, Holes: incomplete.Range{To: end}}
	if _, known := n.durable.formerEnds[p]; !known {
		m.Causes |= incomplete.CauseEndUnknown
	}
	n.removeLog(p)
	n.markClosedLog(p, m)
	n.durable.checkpoints[p] = checkpoint{start: end}
}

// diskImage is a snapshot of a log directory.
type diskImage struct {
	files   map[string][]byte
	durable durableState
}

func (k durableState) clone() durableState {
	k.starts, k.quarantined = slices.Clone(k.starts), slices.Clone(k.quarantined)
	k.checkpoints, k.unservable, k.formerEnds = maps.Clone(k.checkpoints), maps.Clone(k.unservable), maps.Clone(k.formerEnds)
	return k
}

func (n *node) takeImage() diskImage {
	image := diskImage{map[string][]byte{}, n.durable.clone()}
	for _, p := range n.w.parts {
		entries, _ := n.disk.ReadDir(n.dirOf(p)) // it may have no such log
		for _, e := range entries {
			name := path.Join(n.dirOf(p), e.Name())
			content, err := files.ReadIfExists(n.disk, name)
			if err != nil {
				n.w.fail("broker %d: snapshot: %v", n.id, err)
			}
			image.files[name] = content
		}
	}
	return image
}

func (n *node) restoreImage(image diskImage) (err error) {
	n.disk = vfs.NewMem(n.w.rng.Uint64())
	n.format()
	n.durable = image.durable.clone()
	for _, name := range slices.Sorted(maps.Keys(image.files)) {
		err = errors.Join(err, files.MakeDir(n.disk, path.Dir(name)), vfs.WriteAtomic(n.disk, name, image.files[name]))
	}
	return err
}
