package storage

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync/atomic"

	"github.com/karstlog/karst/internal/mutant"
	"github.com/karstlog/karst/internal/vfs"
)

// The offsets that checkpoints keep of a log; indexes into checkpointed.
const (
	recoveryPoint = iota
	highWatermark
	logStart
	cleanerPoint
	checkpointKinds
)

// checkpointed is what the checkpoint files of a directory say about one log, -1 where they do not mention it.
type checkpointed [checkpointKinds]int64

func absentOffsets() checkpointed { return checkpointed{-1, -1, -1, -1} }

func checkpointFile(kind int) string {
	return [checkpointKinds]string{recoveryPointFile, highWatermarkFile, logStartFile, cleanerPointFile}[kind]
}

// pointAfterBytes is after how many synced bytes of a directory its recovery points are written, without waiting for
// RecoveryPointInterval: a start after a crash reads what lies behind them. A sixteenth of it is enough for the round in
// which the high watermarks are written.
const pointAfterBytes = 256 << 20

// syncProgress counts what was synced in a directory since its recovery points were written.
type syncProgress struct {
	bytes atomic.Int64
	wake  chan struct{}
}

func (p *syncProgress) add(n int64) {
	if p.bytes.Add(n) < pointAfterBytes {
		return
	}
	notify(p.wake)
}

// take begins anew and tells true when at least n bytes were synced.
func (p *syncProgress) take(n int64) bool {
	if p.bytes.Load() < n {
		return false
	}
	p.bytes.Store(0)
	return true
}

// readCheckpoints reads the checkpoints of a directory. A damaged one is as good as missing: what it saved is found out
// again from the logs.
func readCheckpoints(fsys vfs.FS, dir string, logger *slog.Logger) (map[TopicPartition]checkpointed, error) {
	all := map[TopicPartition]checkpointed{}
	for kind := range checkpointKinds {
		m, err := ReadCheckpoint(fsys, filepath.Join(dir, checkpointFile(kind)))
		var damaged *CorruptError
		switch {
		case errors.As(err, &damaged):
			logger.Warn("damaged checkpoint counts as missing", "dir", dir, "err", err)
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
		for tp, offset := range m {
			c, ok := all[tp]
			if !ok {
				c = absentOffsets()
			}
			c[kind] = offset
			all[tp] = c
		}
	}
	return all, nil
}

// offsetNow is what a checkpoint should say about a slot now, -1 for no line. Called with directory.keeping held.
func (d *Dirs) offsetNow(s *slot, l *Log, kind int) int64 {
	if l == nil {
		return s.hint.offsets[kind] // not opened in this run: what was known stays
	}
	ceiling := l.ceiling.Load() // first: a truncation lifts it after it has lowered the offsets
	switch kind {
	case recoveryPoint:
		return min(ceiling, l.RecoveryPoint())
	case highWatermark:
		return min(ceiling, l.HighWatermark(), l.End())
	case cleanerPoint:
		return cmp.Or(min(ceiling, l.cleaned.Load()), -1)
	}
	return cmp.Or(l.Start(), -1)
}

// keep writes one checkpoint of a directory if it is not true any more.
func (d *Dirs) keep(dir *directory, kind int) error {
	if err := dir.offline(); err != nil {
		return err
	}
	dir.keeping.Lock()
	defer dir.keeping.Unlock()
	return d.keepLocked(dir, kind, false)
}

func (d *Dirs) keepLocked(dir *directory, kind int, always bool) error {
	slots, logs := d.openIn(dir)
	now := make([]int64, len(slots))
	changed, lines := always, 0
	for i, s := range slots {
		now[i] = d.offsetNow(s, logs[i], kind)
		changed = changed || now[i] != s.kept[kind]
		if now[i] >= 0 {
			lines++
		}
	}
	if !changed {
		return nil
	}
	b := checkpointHeader(make([]byte, 0, 64+40*lines), lines+1)
	for i, s := range slots {
		if now[i] >= 0 {
			b = appendCheckpointLine(b, s.tp, now[i])
		}
	}
	err := d.writeRoot(dir, checkpointFile(kind), appendChecksumLine(b))
	for i, s := range slots {
		switch {
		case err == nil:
			s.kept[kind] = now[i]
		case noDescriptor(err) && now[i] != s.kept[kind]: // the rename may have happened without its sync
			s.kept[kind] = noLimit
		}
	}
	return err
}

// writeRoot replaces a file in the root of a directory. On a full disk it gives up the ballast for it.
func (d *Dirs) writeRoot(dir *directory, name string, b []byte) error {
	err := writeAtomic(dir.fs, filepath.Join(dir.path, name), b)
	if diskFull(err) && d.dropBallast(dir) {
		err = writeAtomic(dir.fs, filepath.Join(dir.path, name), b)
	}
	return err
}

// openIn lists the partitions of a directory with their logs, nil where not open.
func (d *Dirs) openIn(dir *directory) ([]*slot, []*Log) {
	slots := d.slotsOf(dir)
	logs := make([]*Log, len(slots))
	d.mu.RLock()
	defer d.mu.RUnlock()
	for i, s := range slots {
		logs[i] = s.log
	}
	return slots, logs
}

// beforeCut rewrites the checkpoints that lie above offset to, where a log is about to end. After a crash the truncation
// would otherwise look like damage, and later records would be neither recovered (KAFKA-10101) nor compacted.
func (d *Dirs) beforeCut(s *slot, to int64) error {
	s.dir.keeping.Lock()
	defer s.dir.keeping.Unlock()
	for _, kind := range []int{cleanerPoint, recoveryPoint, highWatermark} {
		if s.kept[kind] <= to || kind == highWatermark && mutant.On(37) {
			continue
		}
		if err := d.keepLocked(s.dir, kind, false); err != nil {
			return err
		}
	}
	return nil
}

// exorcise writes the checkpoints anew when they mention tp though the directory does not have it: a new log under that
// name would inherit the log start and recovery point of the old one.
func (d *Dirs) exorcise(dir *directory, tp TopicPartition) error {
	dir.keeping.Lock()
	defer dir.keeping.Unlock()
	if !dir.ghosts[tp] {
		return nil
	}
	for kind := range checkpointKinds {
		if err := d.keepLocked(dir, kind, true); err != nil {
			return err
		}
	}
	clear(dir.ghosts)
	return nil
}

// haunt notes that the checkpoints on disk mention a partition that leaves the directory.
func (dir *directory) haunt(tp TopicPartition) {
	dir.keeping.Lock()
	defer dir.keeping.Unlock()
	dir.ghosts[tp] = true
}
