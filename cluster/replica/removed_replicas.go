package replica

import (
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
)

// RemovedReplicas records which of this broker's replicas were reassigned or deleted while it was
// down. It learns that as the broker replays the metadata log at startup. An image only shows that
// a log is not assigned to this broker. That is also true of the last copy of a topic that was lost
// in a metadata rollback, or that an import has left out. A log therefore counts as reassigned or
// deleted only if this process has applied that very change.
//
// Nothing is stored on disk. After a restart, the broker no longer knows why the remaining stray
// logs were quarantined, so they are not deleted early.
type RemovedReplicas struct {
	self metadata.BrokerID
	mu   struct {
		sync.Mutex
		deleted    map[uuid.UUID]bool
		reassigned map[metadata.PartitionID]replication.ReassignmentKind
		// current is set once the broker has caught up with the metadata log. From then on the Set
		// itself sees each replica that is reassigned or deleted.
		current bool
	}
}

// reassignmentKindOf classifies a change that removes the replica of the broker self. The
// unfinished replica of a cancelled reassignment is not worth keeping.
func reassignmentKindOf(self metadata.BrokerID, before, after *metadata.Partition) replication.ReassignmentKind {
	if leavesUncheckedReplica(before, after) && hadReplica(before, self) {
		return replication.ReassignmentUnchecked
	}
	return replication.ReassignmentCompleted
}

func leavesUncheckedReplica(before, after *metadata.Partition) bool {
	return len(before.Replicas) > 1 && len(after.Replicas) == 1 && hadReplica(before, after.Replicas[0])
}

// hadReplica reports whether a broker had a replica before any reassignment that is in progress.
func hadReplica(m *metadata.Partition, id metadata.BrokerID) bool {
	return slices.Contains(m.Replicas, id) && !slices.Contains(m.Adding, id)
}

// NewRemovedReplicas returns an empty RemovedReplicas for the broker self.
func NewRemovedReplicas(self metadata.BrokerID) *RemovedReplicas {
	d := &RemovedReplicas{self: self}
	d.mu.deleted, d.mu.reassigned = map[uuid.UUID]bool{}, map[metadata.PartitionID]replication.ReassignmentKind{}
	return d
}

// RecordTopicChanges records the topics that the changes delete, and the replicas that they
// reassign away from this broker. Pass it as quorum.Options.OnTopics.
func (d *RemovedReplicas) RecordTopicChanges(changes []metadata.TopicChange) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range changes {
		switch {
		case d.mu.current || c.Before == nil:
		case c.After == nil:
			d.mu.deleted[c.ID] = true
		default:
			for i := range min(len(c.Before.Partitions), len(c.After.Partitions)) {
				before, after := &c.Before.Partitions[i], &c.After.Partitions[i]
				if slices.Contains(before.Replicas, d.self) && !slices.Contains(after.Replicas, d.self) {
					d.mu.reassigned[partitionID(c.ID, int32(i))] = reassignmentKindOf(d.self, before, after)
				}
			}
		}
	}
}

func (d *RemovedReplicas) markCaughtUp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.current = true
}

func (d *RemovedReplicas) addReassigned(id metadata.PartitionID, how replication.ReassignmentKind) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.reassigned[id] = how
}

func (d *RemovedReplicas) addDeleted(topic uuid.UUID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.deleted[topic] = true
}

func (d *RemovedReplicas) reassignedOrDeleted(id metadata.PartitionID) (how replication.ReassignmentKind, deleted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.reassigned[id], d.mu.deleted[id.Topic]
}
