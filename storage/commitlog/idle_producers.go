package commitlog

import (
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// IdleProducers gives access to the producers of a log that may be dropped; see
// producer.State.DropIdle. Its methods do not load the log, and call their function arguments under
// the append lock.
type IdleProducers struct{ l *Log }

// IdleProducerSet returns the idle producers of a log.
func (l *Log) IdleProducerSet() IdleProducers { return IdleProducers{l} }

// Each visits each producer with the time of its last write.
func (p IdleProducers) Each(visit func(id, wroteMs int64)) {
	p.Drop(func(id, wroteMs int64) bool { visit(id, wroteMs); return false })
}

// Drop removes the state of the chosen producers, and returns their number. It writes a snapshot,
// so that a restart does not restore them.
func (p IdleProducers) Drop(chosen func(id, wroteMs int64) bool) int {
	return p.drop(1, func(ps *producer.State, keepBelow int64) int { return ps.DropIdle(keepBelow, chosen) })
}

// DroppedBelowOffset returns producer.UnstableTxns.ProducersDroppedBelow. It takes no lock.
func (p IdleProducers) DroppedBelowOffset() int64 { return p.l.txns.Load().ProducersDroppedBelow() }

// DropBelowOffset calls producer.State.DropIdleBelow, if the log has enough producers to justify
// writing a snapshot.
func (p IdleProducers) DropBelowOffset(offset int64) {
	const enough = 100
	p.drop(enough, func(ps *producer.State, keepBelow int64) int { return ps.DropIdleBelow(offset, keepBelow) })
}

func (p IdleProducers) drop(least int, from func(ps *producer.State, keepBelow int64) int) int {
	if p.l.ProducerCount() < least {
		return 0
	}
	w := &p.l.writer
	w.mu.Lock()
	n := from(w.mu.producers, w.config.Load().KeepProducersBelow)
	w.mu.Unlock()
	if n > 0 {
		w.snapshotProducers()
	}
	return n
}

// snapshotProducers writes a producer snapshot at the log end, to save the producers' write times.
// A failure is only logged, because without the snapshot a crash merely delays their expiration.
func (w *writer) snapshotProducers() {
	w.syncing.Lock()
	defer w.syncing.Unlock()
	if w.health.check() != nil {
		return
	}
	if err := w.writeSnapshotAtEnd(); err != nil {
		w.o.Logger.Warn("failed to write a producer state snapshot", "err", err)
	}
}

// writeSnapshotAtEnd writes a producer snapshot at the log end. It keeps one earlier snapshot of
// the active segment, because a power loss may discard the new one. It writes under the append
// lock, because a roll could write the same file.
func (w *writer) writeSnapshotAtEnd() error {
	names, err := w.dir().names()
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	active, end := w.segments.active(), w.end.Load()
	write := files.WriteUnsynced
	if end == active.base { // the batches that this snapshot covers may have been deleted
		write = vfs.WriteAtomic
	}
	if err := write(w.fs(), w.dir().snapshotPath(end), producer.EncodeSnapshotWithTimes(w.mu.producers)); err != nil {
		return err
	}
	w.mu.snapshotAt, w.mu.snapshotSize = end, active.size.Load()
	earlier := slices.DeleteFunc(snapshotsIn(names), func(at int64) bool { return at <= active.base || at >= end })
	for _, at := range earlier[:max(0, len(earlier)-1)] {
		_ = w.fs().Remove(w.dir().snapshotPath(at)) // otherwise it is deleted with its segment
	}
	return nil
}

// laterState is the producer state of a log at a later offset. A replay of the batches below that
// offset takes the producers' last write times from it. The zero value means that there is no such
// state.
type laterState struct {
	*producer.State
	at int64
}

// laterSnapshot returns the newest snapshot above an offset that includes the producers' write
// times.
func (d *partitionDir) laterSnapshot(segs []*segment, snapshots []int64, above int64) laterState {
	for _, at := range slices.Backward(snapshots) {
		if at <= above {
			break
		}
		p, _ := files.ReadIfExists(d.fs, d.snapshotPath(at)) // an unreadable snapshot is skipped like a corrupt one
		if ps, _, ok := producer.DecodeSnapshot(p, DefaultMaxProducers); ok && ps.HasWriteTimes(epochBefore(segs, at)) {
			ps.FillWriteTimes(0, d.log.o.Wall().UnixMilli())
			return laterState{ps, at}
		}
	}
	return laterState{}
}

// modifiedMillis returns the modification time of a file, or 0 if that is unknown.
func (d *partitionDir) modifiedMillis(path string) int64 {
	info, err := d.fs.Stat(path)
	if err != nil {
		return 0
	}
	return info.ModTime().UnixMilli()
}
