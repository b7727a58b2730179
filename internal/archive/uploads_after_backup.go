package archive

import (
	"math"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/producer"
)

// UploadsAfterBackup describes the records that were uploaded to a store after one of its backups.
type UploadsAfterBackup struct {
	// Partitions contains the partitions for which the backup's own generation has uploaded more
	// records.
	Partitions map[metadata.PartitionID]PartitionUploadsAfterBackup
	// Generations are the later generations that have uploaded data objects.
	Generations []uint32
	// UploadedMillis is the time of the last upload that a later catalog records, or 0.
	UploadedMillis int64
}

// PartitionUploadsAfterBackup describes what one partition has uploaded after a backup.
type PartitionUploadsAfterBackup struct {
	// Pointer references the newest readable catalog, which may be the backup's own.
	Pointer metadata.ArchivePointer
	// HasTransactions indicates that a transaction has records or a marker between the backup and
	// Pointer.
	HasTransactions bool
	// ExtendedPointer equals Pointer, unless further data objects follow whose catalog is lost or
	// was never written. It then covers those too, and references a catalog that does not exist and
	// must be rebuilt.
	ExtendedPointer metadata.ArchivePointer
	// Unreadable indicates that an object that may have records beyond ExtendedPointer cannot be
	// read.
	Unreadable bool
}

// FirstStampAfterBackup returns the lowest stamp of the objects that the backup's generation can
// have added to a partition after the backup.
func (p *Backup) FirstStampAfterBackup(id metadata.PartitionID) metadata.ArchiveVersion {
	if from := p.lowestNewStamp(id); from.Generation == p.Name.Generation {
		return from
	}
	return metadata.ArchiveVersion{Generation: p.Name.Generation}
}

// ProducerInfos describes the producers at the catalog's end.
func (c *Catalog) ProducerInfos() []producer.Info {
	if ps, _, ok := producer.DecodeSnapshot(c.Producers, math.MaxInt); ok {
		return ps.DescribeProducers()
	}
	return nil
}
