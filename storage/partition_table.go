package storage

import (
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// slot ties a partition to its log directory and its open log. dir is set once: a partition that
// moves or is removed gets a new slot.
//
// Opening, deleting and moving a partition take long and must not overlap. The table's lock cannot
// be held for that long, because it would stop all partitions. So the goroutine that does such work
// acquires the slot (slotTable.acquire), and is its only holder until it releases it.
type slot struct {
	tp         files.TopicPartition
	dir        *directory             // guarded by slotTable.mu until set
	id         uuid.UUID              // guarded by slotTable.mu; zero when unknown
	hint       dirstate.RecoveryHints // the stored state of the log; used only while the slot is acquired
	duplicates []*slot                // the same partition in other directories, found at startup

	busy       chan struct{}  // guarded by slotTable.mu; not nil while the slot is acquired
	log        *commitlog.Log // guarded by slotTable.mu
	superseded bool           // guarded by slotTable.mu; another slot has replaced this one

	pendingSuffix string // set while a removal waits for a disk stall to end; used only while the slot is acquired
	// rebuildIndex is the metadata index that was passed to QuarantineForRebuild, or 0 for any
	// other removal. It is used only while the slot is acquired.
	rebuildIndex  uint64
	lastWatermark int64 // the high watermark when the log was taken out of service

	unlisted atomic.Bool // the log is about to be quarantined, so the manifest omits it

	syncing              syncState
	dirty                dirtyMark
	unsyncedSegmentBytes atomic.Int64 // bytes written to the log since the last sync of its segments began
	totalWritten         atomic.Int64 // bytes written to the log in this run
	// The offsets in the checkpoint files, or unknownOffset; guarded by checkpointer.mu.
	checkpointed dirstate.CheckpointOffsets
}

func newSlot(tp files.TopicPartition) *slot {
	s := &slot{tp: tp}
	s.hint.Offsets, s.checkpointed = dirstate.NoCheckpointOffsets(), dirstate.NoCheckpointOffsets()
	return s
}

func (s *slot) path() string { return filepath.Join(s.dir.path, s.tp.String()) }

// slotTable maps partitions to their slots. Its lock is taken last and is never held during I/O or a callback.
type slotTable struct {
	mu struct {
		sync.RWMutex
		slots     map[files.TopicPartition]*slot
		closed    bool
		onOffline []func(path string, err error, lost []files.TopicPartition)
	}
}

// get returns an open log.
func (t *slotTable) get(tp files.TopicPartition) (*commitlog.Log, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s := t.mu.slots[tp]; s != nil && s.log != nil {
		return s.log, true
	}
	return nil, false
}

// slotOf returns the slot of an open log, or nil.
func (t *slotTable) slotOf(l *commitlog.Log) *slot {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s := t.mu.slots[l.TopicPartition()]; s != nil && s.log == l {
		return s
	}
	return nil
}

// slotOrder keeps the slots of a directory sorted. Changes are merged in when the list is next
// read, so that creating or deleting a log neither visits nor sorts the others.
type slotOrder struct {
	sorted  []*slot // never changed in place
	added   []*slot
	removed bool // some slots have been superseded
}

func (o *slotOrder) outdated() bool { return o.removed || len(o.added) > 0 }

func (o *slotOrder) merge() {
	byName := func(a, b *slot) int { return a.tp.Compare(b.tp) }
	slices.SortFunc(o.added, byName)
	list, rest := make([]*slot, 0, len(o.sorted)+len(o.added)), o.sorted
	for _, s := range o.added {
		i, _ := slices.BinarySearchFunc(rest, s, byName)
		list, rest = append(append(list, rest[:i]...), s), rest[i:]
	}
	*o = slotOrder{sorted: slices.DeleteFunc(append(list, rest...), func(s *slot) bool { return s.superseded })}
}

// addLocked makes s, which has a directory, the slot of its partition.
func (t *slotTable) addLocked(s *slot) {
	t.mu.slots[s.tp] = s
	s.dir.count++
	s.dir.slots.added = append(s.dir.slots.added, s)
}

// removeLocked permanently removes s from its directory.
func (s *slot) removeLocked() {
	s.log, s.superseded = nil, true
	s.dir.count--
	s.dir.slots.removed = true
}

// slotsOf lists the partitions of a directory in order. The list is cached and must not be changed.
func (t *slotTable) slotsOf(dir *directory) []*slot {
	t.mu.RLock()
	order := dir.slots
	t.mu.RUnlock()
	if !order.outdated() {
		return order.sorted
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	dir.slots.merge()
	return dir.slots.sorted
}

// logsOf lists the open logs of a directory.
func (t *slotTable) logsOf(dir *directory) []*commitlog.Log {
	slots := t.slotsOf(dir)
	t.mu.RLock()
	defer t.mu.RUnlock()
	logs := make([]*commitlog.Log, 0, len(slots))
	for _, s := range slots {
		if s.log != nil {
			logs = append(logs, s.log)
		}
	}
	return logs
}

// slotsAndLogsOf lists the partitions of a log directory, and the log of each. The log is nil if it
// is not open.
func (t *slotTable) slotsAndLogsOf(dir *directory) ([]*slot, []*commitlog.Log) {
	slots := t.slotsOf(dir)
	logs := make([]*commitlog.Log, len(slots))
	t.mu.RLock()
	defer t.mu.RUnlock()
	for i, s := range slots {
		logs[i] = s.log
	}
	return slots, logs
}

func (t *slotTable) logOf(s *slot) *commitlog.Log {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return s.log
}

// acquire gives the caller exclusive use of the slot of tp until release. It creates the slot if
// there is none, and waits if another goroutine holds it.
func (t *slotTable) acquire(tp files.TopicPartition) (*slot, error) {
	for {
		t.mu.Lock()
		if t.mu.closed {
			t.mu.Unlock()
			return nil, ErrClosed
		}
		s := t.mu.slots[tp]
		if s == nil {
			s = newSlot(tp)
			t.mu.slots[tp] = s
		}
		if s.busy == nil {
			s.busy = make(chan struct{})
			t.mu.Unlock()
			return s, nil
		}
		wait := s.busy
		t.mu.Unlock()
		<-wait
	}
}

func (t *slotTable) release(s *slot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(s.busy)
	s.busy = nil
	if s.dir == nil && t.mu.slots[s.tp] == s {
		delete(t.mu.slots, s.tp)
	}
}

// assign sets the topic id of an acquired slot, and its directory if it has none.
func (t *slotTable) assign(s *slot, dir *directory, id uuid.UUID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.dir == nil {
		s.dir = dir
		t.addLocked(s)
	}
	s.id = id
}

// endCreation completes the creation that Dirs.chooseDir began. If the log was created, s becomes a
// slot of dir.
func (t *slotTable) endCreation(s *slot, dir *directory, id uuid.UUID, created bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	dir.count--
	if created {
		s.dir, s.id = dir, id
		t.addLocked(s)
	}
}

// replaceSlot replaces the acquired slot s by a slot without a directory, which the caller then
// holds instead.
func (t *slotTable) replaceSlot(s *slot) *slot {
	n := newSlot(s.tp)
	t.mu.Lock()
	defer t.mu.Unlock()
	n.busy, n.duplicates = s.busy, s.duplicates
	s.removeLocked()
	t.mu.slots[s.tp] = n
	return n
}

// replaceMoved replaces s by n, the partition's slot in the directory that it has moved to.
func (t *slotTable) replaceMoved(s, n *slot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.removeLocked()
	t.addLocked(n)
}
