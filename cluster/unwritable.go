package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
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

// A broker whose log directory takes no writes loses its leaderships, and takes itself out of each
// ISR in which it cannot keep up. It can do that only while it follows the metadata. A broker that
// cannot write its copy of the metadata log is called stuck: it learns of no new topic, leader or
// epoch, so producers would wait replica.lag.time.max.ms for it. The controller takes it out of the
// ISRs, and the leaders keep it out. Heartbeats carry both conditions, so no entry in the metadata
// log is needed to clear them.

// diskTrouble is what a broker reports about its disks. A stuck broker also counts as unwritable.
type diskTrouble struct{ unwritable, stuck bool }

func (m *Member) diskTrouble() diskTrouble {
	stuck := m.o.MetadataProblem() != nil
	return diskTrouble{unwritable: stuck || m.o.CannotWrite != nil && m.o.CannotWrite(), stuck: stuck}
}

func (l *metadataLog) recordDiskTrouble(id metadata.BrokerID, t diskTrouble) {
	l.unwritable.set(id, t.unwritable)
	l.stuck.set(id, t.stuck)
}

// storeUnwritableBrokers stores the controller's lists of unwritable and stuck brokers from a
// heartbeat response. Every broker needs them, because each one chooses leaders, places new
// partitions and admits followers.
func (m *Member) storeUnwritableBrokers(a *wire.PbHeartbeatAnswer) {
	for _, b := range m.Image().Brokers() {
		if b.ID != m.o.BrokerID {
			m.log.recordDiskTrouble(b.ID, diskTrouble{
				unwritable: slices.Contains(a.GetUnwritable(), int32(b.ID)),
				stuck:      slices.Contains(a.GetStuck(), int32(b.ID)),
			})
		}
	}
}

// Stuck returns the brokers that cannot write their copy of the metadata log.
func (m *Member) Stuck() []metadata.BrokerID { return m.log.stuck.list() }

// moveOffUnwritable moves leaderships away from brokers that cannot write, and removes the brokers
// that cannot write the metadata log from the ISRs.
func (t *controllerTerm) moveOffUnwritable(ctx context.Context) {
	v := t.log.view()
	if changes := v.WritableLeaders(); len(changes) > 0 {
		t.logger.Warn("leaderships move away from brokers whose disks are full or stalled",
			"brokers", v.Unwritable, "partitions", len(changes))
		t.proposeInTerm(ctx, alterCommands(changes))
	}
	stuck := t.log.stuck.list()
	if changes := t.log.view().DropStuck(stuck); len(changes) > 0 {
		t.logger.Warn("brokers that cannot write the metadata log leave in-sync sets",
			"brokers", stuck, "partitions", len(changes))
		t.proposeInTerm(ctx, alterCommands(changes))
	}
}
