package commitlog

import (
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// IdleProducers is the producers of a log that may be forgotten; see producer.State.DropIdle. Its
// methods do not load the log, and call their functions under the append lock.
type IdleProducers struct{ l *Log }

// IdleProducerSet returns the idle producers of a log.
func IdleProducerSet(l *Log) IdleProducers { return IdleProducers{l} }

// Each visits each producer with the time of its last write.
func (p IdleProducers) Each(visit func(id, wroteMs int64)) {
	p.Drop(func(id, wroteMs int64) bool { visit(id, wroteMs); return false })
}

// Drop forgets the chosen producers, also beyond a restart, and returns their number.
func (p IdleProducers) Drop(chosen func(id, wroteMs int64) bool) int {
	return p.drop(1, func(ps *producer.State, keepBelow int64) int { return ps.DropIdle(keepBelow, chosen) })
}

// DroppedBelow is producer.Txns.DroppedBelow. It takes no lock.
func (p IdleProducers) DroppedBelow() int64 { return p.l.txns.Load().DroppedBelow() }

// DropBelow is producer.State.DropIdleBelow, once there are enough producers to be worth a snapshot.
func (p IdleProducers) DropBelow(offset int64) {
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

// snapshotProducers writes a snapshot at the log's end. If that fails, a crash only makes producers last
// longer, so it is only logged.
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

// writeSnapshotAtEnd keeps one earlier snapshot in the active segment, because a power cut may take
// the new one. It writes under the append lock, since a roll could write the same file.
func (w *writer) writeSnapshotAtEnd() error {
	names, err := w.dir().names()
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	active, end := w.segments.active(), w.end.Load()
	write := files.WriteUnsynced
	if end == active.base { // the batches that this snapshot stands for may be gone
		write = vfs.WriteAtomic
	}
	if err := write(w.fs(), w.dir().snapshotPath(end), producer.EncodeSnapshotWithTimes(w.mu.producers)); err != nil {
		return err
	}
	w.mu.snapshotAt, w.mu.snapshotSize = end, active.size.Load()
	earlier := slices.DeleteFunc(snapshotsIn(names), func(at int64) bool { return at <= active.base || at >= end })
	for _, at := range earlier[:max(0, len(earlier)-1)] {
		_ = w.fs().Remove(w.dir().snapshotPath(at)) // at the latest it goes with its segment
	}
	return nil
}

// laterState is the producer state of a log at an offset, from which a replay of the batches below
// that offset takes the producers' ages. The zero value is none.
type laterState struct {
	*producer.State
	at int64
}

// laterSnapshot returns the newest snapshot with ages above an offset.
func (d *partitionDir) laterSnapshot(segs []*segment, snapshots []int64, above int64) laterState {
	for _, at := range slices.Backward(snapshots) {
		if at <= above {
			break
		}
		p, _ := files.ReadIfExists(d.fs, d.snapshotPath(at)) // an unreadable one counts as damaged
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
