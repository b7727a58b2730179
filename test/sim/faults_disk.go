package sim

import (
	"bytes"
	"errors"
	"math"
	"os"
	"path"
	"slices"
	"syscall"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// corruptReplica kills all brokers, and corrupts one replica of a partition that has three or more
// replicas in sync. This must not lose any committed record.
func (w injector) corruptReplica() {
	p := w.parts[w.rng.IntN(len(w.parts))]
	r := w.pickReplicaToCorrupt(p)
	if r == nil {
		return
	}
	n := r.n
	original, err := r.read(r.log.LocalStart(), math.MaxInt64, math.MaxInt32)
	start := r.log.LocalStart()
	w.stop(n, func() {
		n.end()
		n.disk.KillProcess()
		if err := errors.Join(err, n.corruptLog(p)); err != nil {
			w.fail("%s: damage: %v", r, err)
		}
		n.replayJournal()
		n.recoverCorruptLog(p, start, original)
		n.recoverDisk(true)
	})
	t := w.oracleOf(p)
	t.lostData[n], t.corrupted, w.diskFaultInjected = true, n, true
	for _, other := range w.nodes {
		w.stop(other, other.crash)
	}
}

// pickReplicaToCorrupt usually picks the leader. It returns nil if the partition could not tolerate
// the loss of a replica. Only one broker is corrupted at a time, because a suspected loss in any
// log removes a broker from the ISRs of all its partitions.
func (w injector) pickReplicaToCorrupt(p part) *replica {
	if slices.ContainsFunc(w.parts, func(q part) bool { return w.exists(q) && w.oracleOf(q).corrupted != nil }) ||
		slices.ContainsFunc(w.nodes, (*node).suspectsLoss) {
		return nil
	}
	topic, ok := w.newestImage().TopicByID(p.topic)
	t := w.oracleOf(p)
	if !ok || len(t.lostData) > 0 || min(t.minISR, minInsync(w.newestImage(), p.name)) < 2 {
		return nil
	}
	m := &topic.Partitions[p.index]
	if len(m.ISR) < max(3, len(m.Replicas)) || m.Leader == metadata.NoBroker {
		return nil
	}
	id := m.Leader
	if w.chance(0.5) {
		id = m.ISR[w.rng.IntN(len(m.ISR))]
	}
	if r := w.nodeByID(id).replicas[p]; r != nil && len(r.recs) > 0 && r.log.Size() > 0 {
		return r
	}
	return nil
}

// segments lists the segment files of a log that hold something, in order.
func (n *node) segments(p part) (files []string) {
	entries, _ := n.disk.ReadDir(n.dirOf(p))
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Size() > 0 && path.Ext(e.Name()) == ".log" {
			files = append(files, path.Join(n.dirOf(p), e.Name()))
		}
	}
	return files
}

// corruptLog changes one byte, truncates one file, or removes one segment or the whole directory.
func (n *node) corruptLog(p part) error {
	rng, files := n.w.rng, n.segments(p)
	name := files[len(files)-1]
	if n.w.chance(0.3) {
		name = files[rng.IntN(len(files))]
	}
	kind := []string{"byte", "byte", "truncate", "batches", "batches", "segment", "folder"}[rng.IntN(7)]
	n.w.logf("broker %d: damage (%s) to %s", n.id, kind, name)
	switch kind {
	case "segment":
		return errors.Join(n.disk.Remove(name), n.disk.SyncDir(n.dirOf(p)))
	case "folder":
		return errors.Join(n.disk.RemoveAll(n.dirOf(p)), n.disk.SyncDir(logDir))
	}
	f, err := n.disk.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	size, err := f.Size()
	content, at := make([]byte, size), rng.Int64N(size)
	_, readErr := f.ReadAt(content, 0)
	var writeErr error
	switch kind {
	case "byte":
		_, writeErr = f.WriteAt([]byte{content[at] ^ byte(1+rng.IntN(255))}, at)
	case "truncate":
		writeErr = f.Truncate(at)
	case "batches": // near the end, where no checkpoint reveals it
		writeErr = f.Truncate(wholeBatches(content[:max(at, size-1-rng.Int64N(500))]))
	}
	return errors.Join(err, readErr, writeErr, f.Sync(), f.Close())
}

// wholeBatches returns how many bytes at the start of p are complete batches.
func wholeBatches(p []byte) (n int64) {
	for b, rest, err := batch.SplitFirst(p); err == nil; b, rest, err = batch.SplitFirst(rest) {
		n += int64(len(b))
	}
	return n
}

// recoverCorruptLog recovers a corrupt log, which held the bytes original from the offset start on.
// If recovery finds the corruption, the broker can no longer register its logs as complete. Wrong
// bytes that recovery does not read are left to the scrubber, which finds them after the broker has
// registered its logs as complete. A log that is merely shorter is served.
func (n *node) recoverCorruptLog(p part, start int64, original []byte) {
	if _, err := n.disk.Stat(n.dirOf(p)); err != nil { // storage.Dirs knows that the directory should exist
		n.durable.unservable[p], n.durable.suspectedLoss = true, true
		return
	}
	r, err := n.openLog(p, true)
	if errors.As(err, new(*files.CorruptError)) {
		n.w.logf("broker %d: %v", n.id, err)
		n.durable.unservable[p], n.durable.suspectedLoss = true, true
		return
	}
	if err != nil || r.log.LocalStart() > start {
		n.w.fail("broker %d: damaged %s-%d begins after %d, or fails with %v", n.id, p.name, p.index, start, err)
		return
	}
	defer r.log.CloseWithoutSync()
	got, err := r.read(min(start, r.log.End()), math.MaxInt64, math.MaxInt32)
	if err != nil || !bytes.HasPrefix(original, got) || r.readBack() != nil || r.base+int64(len(r.recs)) != r.log.End() {
		n.durable.unservable[p] = true
	}
}

// failSync lets a sync of every segment fail as on Linux: the pages count as clean and stay readable, but the disk keeps
// the old bytes. The directory goes offline and the broker is restarted, in the same boot.
func (n *node) failSync() {
	n.w.logf("broker %d: a sync fails", n.id)
	failing := vfs.NewFaulty(n.disk)
	failing.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpSync {
			return &vfs.Fault{Err: syscall.ENOSPC}
		}
		return nil
	})
	for _, r := range n.sortedReplicas() {
		for _, name := range n.segments(r.part) {
			f, err := failing.OpenFile(name, os.O_RDWR, 0)
			if err != nil || f.Sync() == nil || f.Close() != nil {
				n.w.fail("%s: no failed sync of %s: %v", r, name, err)
			}
		}
	}
	n.end()
	n.disk.KillProcess()
	n.durable.suspectedLoss = true
	n.recoverDisk(false)
	n.w.accountForLoss(n, false)
}

// blockWrites makes the disk full or stalled for a while.
func (n *node) blockWrites() {
	if n.w.chance(0.5) {
		n.space.SetExhausted(true)
	} else {
		n.diskStall.Store(&files.StallError{Dir: logDir})
	}
	n.w.after(n.w.between(100*time.Millisecond, 3*time.Second), func() {
		n.space.SetExhausted(false)
		n.diskStall.Store(nil)
	})
}

func (n *node) cannotWrite() bool { return n.space.Full() || n.diskStall.Load() != nil }

func isDiskUnwritable(err error) bool {
	return errors.As(err, new(*files.FullError)) || errors.As(err, new(*files.StallError))
}

// resign removes the replicas that cannot be served or written from their ISRs, and rebuilds
// corrupt ones from their leaders.
func (n *node) resign() {
	if !n.confirmed || len(n.durable.unservable) == 0 && !n.cannotWrite() {
		return
	}
	var changes []metadata.PartitionChange
	for _, p := range n.w.parts {
		t, ok := n.image.TopicByID(p.topic)
		if !ok {
			continue
		}
		m, name := &t.Partitions[p.index], controller.TopicPartition{Topic: p.name, Partition: p.index}
		switch r := n.replicas[p]; {
		case r != nil && r.follower != nil && n.cannotWrite():
			changes = append(changes, n.view().LeaveISR(n.id, []controller.TopicPartition{name})...)
		case !n.durable.unservable[p]:
		case slices.Contains(m.ISR, n.id) || slices.Contains(m.ELR, n.id):
			if c, ok := n.view().ResignReplica(n.id, name); ok {
				changes = append(changes, c)
			}
		case m.Leader != metadata.NoBroker:
			n.w.logf("broker %d copies %s-%d anew", n.id, p.name, p.index)
			n.removeLog(p)
			n.markClosedLog(p, incomplete.Mark{Causes: incomplete.CauseRebuilding})
			n.imageChanged()
		}
	}
	if len(changes) > 0 {
		n.propose([]metadata.Command{metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes}}, func([]error, error) {})
	}
}

func (n *node) removeLog(p part) {
	delete(n.durable.checkpoints, p)
	delete(n.durable.unservable, p)
	delete(n.durable.formerEnds, p)
	delete(n.logsAtExit, p)
	if err := errors.Join(n.leaveJournal(p), n.disk.RemoveAll(n.dirOf(p)), n.disk.SyncDir(logDir)); err != nil {
		n.w.fail("broker %d: remove %s-%d: %v", n.id, p.name, p.index, err)
	}
}
