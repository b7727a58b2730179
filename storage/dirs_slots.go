package storage

import (
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/internal/uuid"
)

// slot is the place of one partition: its directory on disk and, when open, its log. dir is nil until it is settled, and
// does not change then: a partition that leaves its directory leaves its slot.
type slot struct {
	tp    TopicPartition
	dir   *directory // guarded by Dirs.mu until settled
	id    uuid.UUID  // guarded by Dirs.mu; zero when not known
	hint  slotHints  // of who has the slot
	twins []*slot    // the same partition in other directories, found at start

	busy chan struct{} // guarded by Dirs.mu: not nil while somebody has the slot to open or remove the partition
	log  *Log          // guarded by Dirs.mu

	leaving string // of who has the slot: the suffix of a Delete or Stray that waits for a stall to end

	syncing syncState
	dirty   dirtyMark
	wrote   atomic.Int64 // bytes of the log since a sync of it began
	kept    checkpointed // what the checkpoints on disk say, or unknownOffset; guarded by dir.keeping

	unlisted atomic.Bool // about to be set aside: the manifest leaves it out
}

func newSlot(tp TopicPartition) *slot {
	s := &slot{tp: tp}
	s.hint.offsets, s.kept = absentOffsets(), absentOffsets()
	return s
}

func (s *slot) path() string { return filepath.Join(s.dir.path, s.tp.String()) }

// slotsOf lists the partitions of a directory in order. The list belongs to the directory and is not to be changed.
func (d *Dirs) slotsOf(dir *directory) []*slot {
	if list := dir.slots.Load(); list != nil {
		return *list
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	list := []*slot{}
	for _, s := range d.mu.slots {
		if s.dir == dir {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b *slot) int { return a.tp.Compare(b.tp) })
	dir.slots.Store(&list) // still true: who changes the map holds the lock and forgets the list
	return list
}

// logsOf lists the open logs of a directory.
func (d *Dirs) logsOf(dir *directory) []*Log {
	slots := d.slotsOf(dir)
	d.mu.RLock()
	defer d.mu.RUnlock()
	logs := make([]*Log, 0, len(slots))
	for _, s := range slots {
		if s.log != nil {
			logs = append(logs, s.log)
		}
	}
	return logs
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

func (d *Dirs) logOf(s *slot) *Log {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return s.log
}

// claim takes the slot of tp, made if it is missing, for the caller alone; it waits while somebody else has it.
func (d *Dirs) claim(tp TopicPartition) (*slot, error) {
	for {
		d.mu.Lock()
		if d.mu.closed {
			d.mu.Unlock()
			return nil, ErrClosed
		}
		s := d.mu.slots[tp]
		if s == nil {
			s = newSlot(tp)
			d.mu.slots[tp] = s
		}
		if s.busy == nil {
			s.busy = make(chan struct{})
			d.mu.Unlock()
			return s, nil
		}
		wait := s.busy
		d.mu.Unlock()
		<-wait
	}
}

func (d *Dirs) release(s *slot) {
	d.mu.Lock()
	defer d.mu.Unlock()
	close(s.busy)
	s.busy = nil
	if s.dir == nil && d.mu.slots[s.tp] == s {
		delete(d.mu.slots, s.tp)
	}
}

// settleSlot sets, once, where a slot's directory is, and whose. The caller has the slot.
func (d *Dirs) settleSlot(s *slot, dir *directory, id uuid.UUID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.dir == nil {
		s.dir = dir
		dir.count++
		dir.slots.Store(nil)
	}
	s.id = id
}

// replaceSlot puts a new slot without directory in the place of s. The claim on s goes over to it.
func (d *Dirs) replaceSlot(s *slot) *slot {
	n := newSlot(s.tp)
	d.mu.Lock()
	defer d.mu.Unlock()
	n.busy, n.twins = s.busy, s.twins
	s.log = nil
	s.dir.count--
	s.dir.slots.Store(nil)
	d.mu.slots[s.tp] = n
	return n
}

// replaceMoved puts the slot in the new directory in the place of the old one.
func (d *Dirs) replaceMoved(s, n *slot) {
	d.mu.Lock()
	s.log = nil
	s.dir.count--
	n.dir.count++
	s.dir.slots.Store(nil)
	n.dir.slots.Store(nil)
	d.mu.slots[s.tp] = n
	d.mu.Unlock()
	d.slotOf.Store(n.log, n)
}
