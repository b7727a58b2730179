package txn

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// A transaction is as durable as its most durable partition. The decision is always synced, and so
// are the records in a partition with karst.durability=fsync. If a power failure then lost the
// offsets in __consumer_offsets, a consume-and-produce application would write the same records
// again. So a commit waits until the transaction's other partitions are synced too. Only the end of
// a transaction shows whether it needs that, since partitions join in any order. Markers need no
// sync: see Keeper.

// MustSync returns the partitions to sync before t is committed. There are none unless some of its
// topics have karst.durability=fsync and others do not.
func MustSync(t *metadata.Txn, fsync func(topic uuid.UUID) bool) []metadata.TxnPartition {
	if n := len(t.Partitions); n == 0 || t.Partitions[0].Topic == t.Partitions[n-1].Topic { // they are sorted
		return nil
	}
	synced := map[uuid.UUID]bool{}
	some := false
	for _, at := range t.Partitions {
		if _, known := synced[at.Topic]; !known {
			synced[at.Topic] = fsync(at.Topic)
			some = some || synced[at.Topic]
		}
	}
	if !some {
		return nil
	}
	var others []metadata.TxnPartition
	for _, at := range t.Partitions {
		if !synced[at.Topic] {
			others = append(others, at)
		}
	}
	return others
}
