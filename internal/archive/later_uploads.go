package archive

import (
	"math"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/producer"
)

// LaterUploads is what a store has beyond one of its backups.
type LaterUploads struct {
	// Partitions has those partitions for which the backup's own generation has uploaded more.
	Partitions map[metadata.PartitionID]LaterPartition
	// Generations are the later generations that have uploaded pieces.
	Generations []uint32
	// UploadedMillis is the time of the last upload that a later catalog records, or 0.
	UploadedMillis int64
}

// LaterPartition is what a partition has uploaded after a backup.
type LaterPartition struct {
	// Pointer names the newest catalog that can be read, which may be the backup's own.
	Pointer metadata.ArchivePointer
	// HasTransactions says that a transaction has records or a marker between the backup and Pointer.
	HasTransactions bool
	// ExtendedPointer is Pointer, unless further pieces follow whose catalog is lost or was never written.
	// It then covers those too, and names a catalog that does not exist and must be rebuilt.
	ExtendedPointer metadata.ArchivePointer
	// Unreadable says that an object cannot be read which may have records beyond ExtendedPointer.
	Unreadable bool
}

// LaterUploadsFrom returns the lowest stamp of the objects with which the backup's generation has
// continued a partition.
func (p *Backup) LaterUploadsFrom(id metadata.PartitionID) metadata.Stamp {
	if from := p.lowestNewStamp(id); from.Generation == p.Name.Generation {
		return from
	}
	return metadata.Stamp{Generation: p.Name.Generation}
}

// ProducerInfos describes the producers at the catalog's end.
func (c *Catalog) ProducerInfos() []producer.Info {
	if ps, _, ok := producer.DecodeSnapshot(c.Producers, math.MaxInt); ok {
		return ps.Infos()
	}
	return nil
}
