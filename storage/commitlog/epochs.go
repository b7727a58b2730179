package commitlog

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sort"

	"github.com/karstlog/karst/storage/files"
)

// epochList is the immutable history of a log's leader epochs (KIP-101).
//
// A follower uses it to find where its log diverges from the leader's; see Log.EndOffsetForEpoch.
// Epochs and their start offsets both ascend. A change creates a new list, so readers need no lock.
// The epoch file is only a cache of the epochs in the batch headers. An append does not write it;
// the next sync does, before the recovery point advances. Recovery verifies the file against the
// batches, and rebuilds it if they disagree.
type epochList struct {
	starts []files.EpochStart // epochs with records, ascending
	// The current leader epoch (-1 for none) and its start; it may have no records yet.
	current files.EpochStart
	last    int32 // epoch of the last batch, -1 for none; known even before the log is loaded
}

// EpochEnd is a leader epoch and its end offset in a log.
type EpochEnd struct {
	Epoch int32
	End   int64
}

// newest returns the newest leader epoch that the log knows, even if that epoch has no records yet.
func (e *epochList) newest() int32 { return max(e.last, e.current.Epoch) }

// withEpochAt returns the list as it is after a batch of the given epoch was appended at offset. A
// batch without an epoch (-1) changes nothing.
func (e *epochList) withEpochAt(epoch int32, offset int64) *epochList {
	if epoch <= e.last {
		return e
	}
	n := len(e.starts)
	starts := append(e.starts[:n:n], files.EpochStart{Epoch: epoch, Start: offset})
	return &epochList{starts: starts, current: e.current, last: epoch}
}

// truncateEnd drops the epochs that start at or after end. That may be necessary even if no batch is removed
// (KAFKA-10706).
func (e *epochList) truncateEnd(end int64) *epochList {
	n := sort.Search(len(e.starts), func(i int) bool { return e.starts[i].Start >= end })
	current := files.EpochStart{Epoch: e.current.Epoch, Start: min(e.current.Start, end)}
	c := &epochList{starts: e.starts[:n:n], current: current, last: -1}
	if n > 0 {
		c.last = e.starts[n-1].Epoch
	}
	return c
}

// truncateStart drops the epochs that end at or before start, and moves the beginning of the first
// remaining epoch up to start.
func (e *epochList) truncateStart(start int64) *epochList {
	n := sort.Search(len(e.starts), func(i int) bool { return e.starts[i].Start > start })
	if n == 0 || n == 1 && e.starts[0].Start == start {
		return e
	}
	c := &epochList{starts: append([]files.EpochStart(nil), e.starts[n-1:]...), current: e.current, last: e.last}
	c.starts[0].Start = start
	return c
}

// endOf implements Log.EndOffsetForEpoch.
func (e *epochList) endOf(epoch int32, logEnd int64) EpochEnd {
	if epoch < 0 || epoch > e.newest() {
		return EpochEnd{-1, -1}
	}
	if epoch >= e.current.Epoch && e.current.Epoch > e.last {
		return EpochEnd{e.current.Epoch, logEnd}
	}
	n := sort.Search(len(e.starts), func(i int) bool { return e.starts[i].Epoch > epoch })
	if n == 0 {
		return EpochEnd{-1, -1}
	}
	switch {
	case n < len(e.starts):
		return EpochEnd{e.starts[n-1].Epoch, e.starts[n].Start}
	case e.current.Epoch > e.last:
		return EpochEnd{e.starts[n-1].Epoch, e.current.Start}
	}
	return EpochEnd{e.starts[n-1].Epoch, logEnd}
}

func (e *epochList) at(offset int64) int32 { return files.EpochAt(e.starts, offset) }

// LastEpoch is the leader epoch of the last batch, -1 for an empty log.
func (l *Log) LastEpoch() int32 { return l.epochs.Load().last }

// EndOffsetForEpoch finds where a follower's log diverges: it returns the largest epoch <= epoch in this log, and its end offset. A
// follower asks with its last epoch and truncates to the smaller of the two ends. Truncating to the high watermark would
// lose committed records (KIP-101, KIP-279). The result is -1, -1 if epoch is older or newer than all known ones.
func (l *Log) EndOffsetForEpoch(epoch int32) EpochEnd {
	if l.Load() != nil {
		return EpochEnd{-1, -1}
	}
	return l.epochs.Load().endOf(epoch, l.End())
}

// EpochAt is the leader epoch under which offset was written, -1 when it is unknown.
func (l *Log) EpochAt(offset int64) int32 {
	if l.Load() != nil || offset >= l.End() {
		return -1
	}
	return l.epochs.Load().at(offset)
}

// SetEpoch starts a leader epoch. Older epochs then get a *StaleEpochError, from appends and from SetEpoch.
//
// It does not load the log, because a starting broker becomes the leader of thousands of idle partitions. It does not wait
// for a hung write either; that write is the last of the previous epoch.
func (l *Log) SetEpoch(epoch int32) error {
	if err := l.health.check(); err != nil {
		return err
	}
	for {
		floor := l.writer.epochFence.Load()
		if newest := max(floor-1, l.epochs.Load().newest()); epoch < newest {
			return &StaleEpochError{Epoch: epoch, Newest: newest}
		}
		if l.writer.epochFence.CompareAndSwap(floor, max(floor, epoch+1)) {
			break
		}
	}
	if l.writer.mu.TryLock() { // if the lock is busy, the next write starts the epoch
		l.writer.startEpochLocked()
		l.writer.mu.Unlock()
	}
	return nil
}

func (d *partitionDir) epochPath() string { return filepath.Join(d.path, files.EpochFile) }

// writeEpochs updates the epoch file. It must run before the recovery point moves, because recovery
// takes the epochs below that point from the file. The caller holds state.syncing.
func (w *writer) writeEpochs() error {
	w.mu.Lock()
	dirty := w.mu.epochsDirty
	w.mu.epochsDirty = false
	w.mu.Unlock()
	if !dirty {
		return nil
	}
	err := files.WriteEpochFile(w.fs(), w.dir().epochPath(), w.epochs.Load().starts)
	if err != nil {
		w.mu.Lock()
		w.mu.epochsDirty = true
		w.mu.Unlock()
	}
	return err
}

// epochsMatch verifies es, the content of the epoch file, against the batches. The file has no
// checksum, and a wrong digit would cause a wrong truncation.
func epochsMatch(es []files.EpochStart, segs []*segment, start int64, lastEpoch int32) (bool, error) {
	if len(es) == 0 {
		return lastEpoch < 0, nil
	}
	if es[len(es)-1].Epoch != lastEpoch {
		return false, nil
	}
	first, ok, err := findAt(segs, start)
	if err != nil || ok && first.epoch >= 0 && es[0].Start > max(start, first.base) {
		return false, err
	}
	for i, e := range es {
		if i > 0 { // the previous batch must have the previous epoch
			b, ok, err := findAt(segs, e.Start-1)
			if err != nil || ok && b.base < e.Start && b.epoch != es[i-1].Epoch {
				return false, err
			}
		}
		b, ok, err := findAt(segs, e.Start)
		if err != nil {
			return false, err
		}
		if !ok {
			return false, nil
		}
		exact := b.base == e.Start || e.Start == start // the log may start inside a batch
		if b.base <= e.Start && (!exact || b.epoch != e.Epoch) {
			return false, nil
		}
	}
	return true, nil
}

// epochsFromHeaders reads the epochs from every batch header. That is the last resort when the
// epoch file is missing or corrupt (KAFKA-16541).
func epochsFromHeaders(segs []*segment, from int64) ([]files.EpochStart, error) {
	e := &epochList{current: files.EpochStart{Epoch: -1}, last: -1}
	err := walk(segs, from, math.MaxInt64, func(w *visitedBatch) error {
		e = e.withEpochAt(w.header.LeaderEpoch(), max(from, w.header.BaseOffset()))
		return nil
	})
	return e.starts, err
}

// suspectEpochFile is an empty file in a partition's directory. It records that the leader epoch of
// the log's last batch was higher than any that the cluster had assigned. Loading the log removes
// it.
const suspectEpochFile = "karst.disputed-epoch"

// EpochAheadError indicates that a log has a leader epoch that the cluster's metadata has never
// assigned.
type EpochAheadError struct {
	Last, Newest int32 // the epochs of the last batch and of the partition
	// Corruption is a *CorruptError if only the last batch has such an epoch. No checksum covers
	// that field, so bit rot may have changed it. Otherwise Corruption is nil, and a repair would
	// not help.
	Corruption error
}

func (e *EpochAheadError) Error() string {
	if e.Corruption != nil {
		return e.Corruption.Error()
	}
	return fmt.Sprintf("the metadata is older than the log: the log has leader epoch %d, but the metadata has %d; "+
		"to fix this, run kctl cluster recover", e.Last, e.Newest)
}

// Unwrap returns e.Corruption.
func (e *EpochAheadError) Unwrap() error { return e.Corruption }

// ReportUnassignedEpoch is called for a log whose last leader epoch is above newest, the
// partition's current epoch. It returns an *EpochAheadError, or the error that prevented reading
// the log. If the cause may be corruption, it creates suspectEpochFile, so that the offline
// verification and repair detect it too.
func (l *Log) ReportUnassignedEpoch(newest int32) error {
	if err := l.Load(); err != nil {
		return err
	}
	segs, offset := l.segments.all(), l.End()-1
	last, _, err := findAt(segs, offset)
	if err != nil {
		return err
	}
	ahead := &EpochAheadError{Last: l.LastEpoch(), Newest: newest}
	if last.epoch > newest {
		if last.base > l.LocalStart() && l.epochs.Load().at(last.base-1) > newest {
			return ahead
		}
		err = files.WriteUnsynced(l.fs(), filepath.Join(l.path(), suspectEpochFile), nil)
	}
	ahead.Corruption = &files.CorruptError{
		Path: segs[segmentOf(segs, offset)].path, Pos: last.pos,
		Reason: "leader epoch is newer than the partition's", Want: int64(newest), Got: int64(l.LastEpoch()),
	}
	return errors.Join(err, ahead)
}
