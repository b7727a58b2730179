package replica

import (
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// Departures records which of this broker's replicas were moved or deleted while it was down. It
// learns that as the broker replays the metadata log at its start. An image only shows that a log
// is not assigned here, which is also true of the last copy of a topic that a recovery of the
// metadata has forgotten, or that an import has left out. So a log counts as moved or deleted only
// if this process has applied that very change.
//
// Nothing is stored on disk. After a restart, nothing explains the stray logs that remain, so they
// are not deleted early.
type Departures struct {
	self metadata.BrokerID
	mu   struct {
		sync.Mutex
		deleted map[uuid.UUID]bool
		moved   map[metadata.PartitionID]bool
		// current is set once the broker has caught up with the metadata log. From then on the Set
		// itself sees each replica that is moved or deleted.
		current bool
	}
}

// NewDepartures returns an empty Departures for the broker self.
func NewDepartures(self metadata.BrokerID) *Departures {
	d := &Departures{self: self}
	d.mu.deleted, d.mu.moved = map[uuid.UUID]bool{}, map[metadata.PartitionID]bool{}
	return d
}

// Observe records the topics that changes delete, and the replicas that they move off this broker.
// Pass it as quorum.Options.OnTopics.
func (d *Departures) Observe(changes []metadata.TopicChange) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range changes {
		switch {
		case d.mu.current || c.Before == nil:
		case c.After == nil:
			d.mu.deleted[c.ID] = true
		default:
			for i := range min(len(c.Before.Partitions), len(c.After.Partitions)) {
				if slices.Contains(c.Before.Partitions[i].Replicas, d.self) &&
					!slices.Contains(c.After.Partitions[i].Replicas, d.self) {
					d.mu.moved[partitionID(c.ID, int32(i))] = true
				}
			}
		}
	}
}

func (d *Departures) markCaughtUp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.current = true
}

func (d *Departures) addMoved(id metadata.PartitionID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.moved[id] = true
}

func (d *Departures) movedOrDeleted(id metadata.PartitionID) (moved, deleted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.moved[id], d.mu.deleted[id.Topic]
}
