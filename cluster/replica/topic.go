package replica

import (
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/uuid"
)

// topic is what the partitions of one topic on this broker share: its name and id, its settings, and its counters.
type topic struct {
	id       uuid.UUID
	name     string
	slots    atomic.Pointer[[]*partitionSlot] // indexed by partition number
	settings atomic.Pointer[Settings]

	recordsIn, bytesIn, bytesOut atomic.Int64
	appends, reads               atomic.Int64
	replicated                   atomic.Int64 // bytes sent to followers
}

func newTopic(id uuid.UUID, name string, s *Settings) *topic {
	t := &topic{id: id, name: name}
	t.slots.Store(&[]*partitionSlot{})
	t.settings.Store(s)
	return t
}

// partitionSlot holds a partition; nil where this broker has no replica, or does not have it open
// yet.
type partitionSlot struct{ atomic.Pointer[Partition] }

// partition returns the partition with that index, nil when it has no replica here (yet) or does not exist.
func (t *topic) partition(i int32) *Partition {
	slots := *t.slots.Load()
	if i < 0 || int(i) >= len(slots) {
		return nil
	}
	return slots[i].Load()
}

// grow makes room for n partitions. Only Set.Apply calls it, one call at a time.
func (t *topic) grow(n int) {
	old := *t.slots.Load()
	if n <= len(old) {
		return
	}
	slots := make([]*partitionSlot, n)
	copy(slots, old)
	for i := len(old); i < n; i++ {
		slots[i] = &partitionSlot{}
	}
	t.slots.Store(&slots)
}

// set stores p, which may be nil, as partition i. grow must have made room for it. Any goroutine
// may call it.
func (t *topic) set(i int32, p *Partition) { (*t.slots.Load())[i].Store(p) }
