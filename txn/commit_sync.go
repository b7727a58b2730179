package txn

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// A transaction is as durable as its most durable partition. The commit decision is always synced,
// and so are the records in a partition with karst.durability=fsync. If a power loss then destroyed
// the offsets in __consumer_offsets, a consume-transform-produce application would write the same
// records again. So a commit waits until the transaction's other partitions are synced too.
// Partitions join a transaction in any order, so only at its end is it known whether that is
// necessary. Markers need no sync; see UnsyncedOutcomeReleaser.

// Durability describes whether the records that a transaction has written to a topic are on disk.
type Durability int8

// The durabilities of a topic.
const (
	// DurabilityCached means that the topic has karst.durability=cache on all brokers.
	DurabilityCached Durability = iota
	// DurabilityPartlySynced means that the topic has karst.durability=fsync, but not on all
	// leaders, or not since the transaction began.
	DurabilityPartlySynced
	// DurabilitySynced means that every acknowledged record of the transaction is on disk.
	DurabilitySynced
)

// PartitionsToSync returns the partitions to sync before t is committed: those that are not
// DurabilitySynced, unless all are DurabilityCached.
func PartitionsToSync(t *metadata.Txn, durabilityOf func(topic uuid.UUID) Durability) []metadata.TxnPartition {
	var unsynced []metadata.TxnPartition
	var current, highest Durability
	for i, at := range t.Partitions {
		if i == 0 || at.Topic != t.Partitions[i-1].Topic { // they are sorted
			current = durabilityOf(at.Topic)
			highest = max(highest, current)
		}
		if current != DurabilitySynced {
			unsynced = append(unsynced, at)
		}
	}
	if highest == DurabilityCached {
		return nil
	}
	return unsynced
}
