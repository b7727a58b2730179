package storage

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"math"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// checkpointer writes the offset checkpoints and the manifest of one log directory. The checkpoints
// are Kafka's four files with one offset per log: the recovery point, the high watermark, the log
// start offset and the cleaner offset. Each file covers all logs, so it is rewritten periodically,
// and only if an offset has changed.
//
// A checkpoint may lag behind its log, which mostly just lengthens crash recovery. It must never be
// ahead of the log, because recovery treats a log that ends below its checkpoints as corrupt. The
// checkpoints are therefore rewritten immediately in two cases: before a log is truncated, and
// before a new log reuses the name of a removed log that they still list.
type checkpointer struct {
	*env
	dir      *directory
	progress syncProgress
	seed     maphash.Seed // seed for manifestHash

	// manifestUpdates counts how often the manifest was rewritten or found to be up to date.
	manifestUpdates atomic.Uint64

	mu sync.Mutex // guards the fields below; held during I/O, never by an append
	// The partitions that have recently left the directory, and the checkpoints that may list them.
	stale        map[files.TopicPartition]checkpointSet
	failed       checkpointSet // checkpoints whose last write failed, but may have replaced the file
	manifestHash uint64        // hash of the manifest that this run wrote last; 0 for none
}

// checkpointSet has one bit for each kind of checkpoint.
type checkpointSet uint8

// checkpointsWith returns the checkpoints that have one of the offsets.
func checkpointsWith(offsets dirstate.CheckpointOffsets) (set checkpointSet) {
	for kind, offset := range offsets {
		if offset >= 0 {
			set |= 1 << kind
		}
	}
	return set
}

// unknownOffset stands for a checkpoint whose content on disk is uncertain. It lies above every offset.
const unknownOffset = math.MaxInt64

// recoveryPointBytes is the number of synced bytes after which a directory writes its recovery
// points without waiting for RecoveryPointInterval. It limits how much crash recovery has to read.
// When the high watermarks are written anyway, a sixteenth of this amount is enough to write the
// recovery points too.
const recoveryPointBytes = 256 << 20

// syncProgress counts the bytes that were synced in a log directory since the directory's recovery
// points were written.
type syncProgress struct {
	bytes atomic.Int64
	wake  chan struct{}
}

func (p *syncProgress) add(n int64) {
	if p.bytes.Add(n) < recoveryPointBytes {
		return
	}
	timeutil.Wake(p.wake)
}

// resetIfAtLeast resets the count and returns true if at least n bytes were synced. Otherwise it
// returns false and keeps the count.
func (p *syncProgress) resetIfAtLeast(n int64) bool {
	if p.bytes.Load() < n {
		return false
	}
	p.bytes.Store(0)
	return true
}

// checkpointOffset returns the offset to record for a partition, or -1 for none. The caller holds
// checkpointer.mu.
func (s *slot) checkpointOffset(l *commitlog.Log, kind int) int64 {
	if l == nil {
		return s.hint.Offsets[kind] // not opened in this run: keep the recorded offset
	}
	p := l.CheckpointOffsets()
	return dirstate.CheckpointOffsets{
		dirstate.CheckpointRecoveryPoint: p.RecoveryPoint, dirstate.CheckpointHighWatermark: p.HighWatermark,
		dirstate.CheckpointLogStart:      cmp.Or(p.Start, -1),
		dirstate.CheckpointCleanerOffset: cmp.Or(p.Cleaned, -1),
	}[kind]
}

// write rewrites one checkpoint if it is out of date.
func (c *checkpointer) write(kind int) error {
	if err := c.dir.offline(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.writeLocked(kind, false)
	c.dir.reportCheckpoint(dirstate.CheckpointFile(kind), err)
	return err
}

// outdated reports whether a checkpoint needs to be written. It allocates nothing.
func (c *checkpointer) outdated(kind int) bool {
	slots := c.table.slotsOf(c.dir)
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()
	return slices.ContainsFunc(slots, func(s *slot) bool {
		return s.checkpointOffset(s.log, kind) != s.checkpointed[kind]
	})
}

func (c *checkpointer) writeLocked(kind int, always bool) error {
	if !always && !c.outdated(kind) {
		return nil
	}
	slots, logs := c.table.slotsAndLogsOf(c.dir)
	now := make([]int64, len(slots))
	entries := make([]files.CheckpointEntry, 0, len(slots))
	for i, s := range slots {
		if now[i] = s.checkpointOffset(logs[i], kind); now[i] >= 0 {
			entries = append(entries, files.CheckpointEntry{Partition: s.tp, Offset: now[i]})
		}
	}
	err := c.dir.writeRootFile(dirstate.CheckpointFile(kind), files.EncodeCheckpoint(entries))
	for i, s := range slots {
		switch {
		case err == nil:
			s.checkpointed[kind] = now[i]
		case files.IsOutOfDescriptors(err) && now[i] != s.checkpointed[kind]: // the rename may have happened without its sync
			s.checkpointed[kind] = unknownOffset
		}
	}
	if err != nil {
		c.failed |= 1 << kind
		return err
	}
	c.failed &^= 1 << kind
	for tp := range c.stale {
		c.stale[tp] &^= 1 << kind
	}
	return nil
}

// writeRootFile replaces a file in the root of a log directory. If the disk is full, it deletes the
// ballast file and tries again.
func (dir *directory) writeRootFile(name string, b []byte) error {
	err := vfs.WriteAtomic(dir.fs, filepath.Join(dir.path, name), b)
	if files.IsDiskFull(err) && dir.dropBallast() {
		err = vfs.WriteAtomic(dir.fs, filepath.Join(dir.path, name), b)
	}
	return err
}

// beforeTruncate rewrites the checkpoints that are above the offset to, at which a log is about to
// be truncated. Otherwise the truncation would look like corruption after a crash, and later
// records would be neither recovered (KAFKA-10101) nor compacted.
func (c *checkpointer) beforeTruncate(s *slot, to int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, kind := range []int{
		dirstate.CheckpointCleanerOffset, dirstate.CheckpointRecoveryPoint,
		dirstate.CheckpointHighWatermark, dirstate.CheckpointLogStart,
	} {
		if s.checkpointed[kind] <= to {
			continue
		}
		if err := c.writeLocked(kind, false); err != nil {
			return err
		}
	}
	return nil
}

// purgeStale rewrites the checkpoints that still list tp, a partition that was removed. A new
// log of that name would otherwise inherit the log start and recovery point of the old one.
func (c *checkpointer) purgeStale(tp files.TopicPartition) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.stale[tp]; !ok {
		return nil
	}
	return c.purgeLocked(c.stale[tp])
}

// purgeAllStale rewrites the checkpoints that still list any removed partition. That keeps the
// set of stale partitions small.
func (c *checkpointer) purgeAllStale() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.stale) == 0 {
		return nil
	}
	var all checkpointSet
	for _, set := range c.stale {
		all |= set
	}
	return c.purgeLocked(all)
}

// purgeLocked rewrites the given checkpoints, and forgets the removed partitions that no checkpoint
// lists any more. It always syncs the log directory, so that a power loss cannot undo the renaming
// of those partitions' directories.
func (c *checkpointer) purgeLocked(set checkpointSet) (err error) {
	if set == 0 {
		err = c.dir.fs.SyncDir(c.dir.path)
	}
	for kind := range dirstate.NumCheckpointKinds {
		if err == nil && set&(1<<kind) != 0 {
			err = c.writeLocked(kind, true)
		}
	}
	if err != nil {
		return err
	}
	left := map[files.TopicPartition]checkpointSet{} // a new map, because the old one would keep its memory
	for tp, set := range c.stale {
		if set != 0 {
			left[tp] = set
		}
	}
	c.stale = left
	return nil
}

// markStale records which checkpoints on disk mention a partition that has left the directory.
func (c *checkpointer) markStale(s *slot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stale[s.tp] |= checkpointsWith(s.checkpointed) | c.failed
}

// run periodically writes the checkpoints and measures the disk's free space.
func (c *checkpointer) run(ctx context.Context) {
	watermarks, recoveryPoints := time.NewTicker(c.o.HighWatermarkInterval), time.NewTicker(c.o.RecoveryPointInterval)
	defer watermarks.Stop()
	defer recoveryPoints.Stop()
	space := time.NewTimer(c.dir.nextSpaceCheck())
	defer space.Stop()
	for {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-watermarks.C:
			err = errors.Join(c.write(dirstate.CheckpointHighWatermark), c.write(dirstate.CheckpointLogStart), c.writeManifest())
			if c.progress.resetIfAtLeast(recoveryPointBytes / 16) {
				err = errors.Join(err, c.write(dirstate.CheckpointRecoveryPoint))
			}
		case <-recoveryPoints.C:
			c.progress.resetIfAtLeast(0)
			// The log cleaner writes its checkpoint after each compaction, but does not retry a failed
			// write. Retry that write here.
			err = errors.Join(c.purgeAllStale(), c.write(dirstate.CheckpointRecoveryPoint), c.write(dirstate.CheckpointCleanerOffset))
		case <-c.progress.wake:
			if c.progress.resetIfAtLeast(recoveryPointBytes) {
				err = c.write(dirstate.CheckpointRecoveryPoint)
			}
		case <-space.C:
			c.dir.measureSpace()
			space.Reset(c.dir.nextSpaceCheck())
		}
		if errors.As(err, new(*files.OfflineError)) {
			return
		}
		if err != nil {
			c.o.Logger.Warn("failed to write a checkpoint file", "dir", c.dir.path, "err", err)
		}
	}
}

// SaveLogStartOffsets makes the current start offsets of the logs durable. It first syncs each log
// up to its start offset, because recovery would ignore a start offset beyond the end of the log.
func (d *Dirs) SaveLogStartOffsets(logs []*commitlog.Log) error {
	var err error
	dirs := map[*directory]bool{}
	for _, l := range logs {
		if l.SyncedEnd() < l.Start() {
			err = errors.Join(err, l.Sync())
		}
		if s := d.table.slotOf(l); s != nil {
			dirs[s.dir] = true
			err = errors.Join(err, l.StartState().Sync())
		}
	}
	for dir := range dirs {
		err = errors.Join(err, dir.checkpoints.write(dirstate.CheckpointLogStart))
	}
	return err
}
