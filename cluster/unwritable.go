package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
)

// brokerSet is a small set that is safe for concurrent use. A list that it has returned never changes.
type brokerSet struct {
	mu struct {
		sync.Mutex
		ids []metadata.BrokerID
	}
}

func (s *brokerSet) list() []metadata.BrokerID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.ids
}

func (s *brokerSet) set(id metadata.BrokerID, member bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch i := slices.Index(s.mu.ids, id); {
	case member && i < 0:
		s.mu.ids = append(slices.Clip(s.mu.ids), id)
	case !member && i >= 0:
		s.mu.ids = slices.Delete(slices.Clone(s.mu.ids), i, i+1)
	}
}

func (m *Member) cannotWrite() bool { return m.o.CannotWrite != nil && m.o.CannotWrite() }

// adoptUnwritable takes over the controller's list, since every broker chooses leaders: for a drain or an election on request.
func (m *Member) adoptUnwritable(ids []int32) {
	for _, b := range m.Image().Brokers() {
		if b.ID != m.o.BrokerID {
			m.log.unwritable.set(b.ID, slices.Contains(ids, int32(b.ID)))
		}
	}
}

// moveToWriters takes leaderships away from brokers that cannot write.
func (t *controllerTerm) moveToWriters(ctx context.Context) {
	v := t.log.view()
	if changes := v.WritableLeaders(); len(changes) > 0 {
		t.logger.Warn("leaderships move away from brokers whose disks are full or stalled",
			"brokers", v.Unwritable, "partitions", len(changes))
		t.proposeInTerm(ctx, alter(changes))
	}
}
