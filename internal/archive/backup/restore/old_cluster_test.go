package restore

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// oldEpoch is the leader epoch of all batches in a backup.
const oldEpoch = 3

// oldCluster simulates the cluster that was backed up. A test appends batches to its partitions,
// and backUp writes them to the test cluster's store in the real formats. Its clock is a day behind
// the test cluster's.
type oldCluster struct {
	testCluster *testCluster
	im          *metadata.Image
	nowMillis   int64
	epoch       int32  // of new batches
	objects     uint64 // how many object names it has generated
	partitions  []*oldPartition
}

// oldPartition is the log of a partition of the old cluster.
type oldPartition struct {
	cluster    *oldCluster
	id         metadata.PartitionID
	start, end int64
	batches    []batch.Batch

	// The keys of the newest catalog and of all data objects, and the data objects of that catalog.
	// Each data object has up to two batches.
	catalog     string
	dataObjects []string
	uploaded    []archive.DataObject
}

func (r *testCluster) oldCluster() *oldCluster {
	c := &oldCluster{testCluster: r, epoch: oldEpoch, im: metadata.EmptyImage(), nowMillis: time.Now().Add(-24 * time.Hour).UnixMilli()}
	c.apply(metadata.SetClusterID{ID: uuid.UUID{0xa}})
	c.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}})
	c.apply(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}})
	r.store.SetRawObject(archive.OwnerKey, archive.ExpectedStoreOwner(c.im).Encode())
	return c
}

// backUpTopic backs up a cluster whose only topic, t, has one partition of six records.
func (r *testCluster) backUpTopic() *oldPartition {
	old := r.oldCluster()
	p := old.topic("t", 1)[0]
	p.write(6)
	old.backUp()
	return p
}

func (c *oldCluster) apply(command metadata.Command) {
	c.testCluster.t.Helper()
	im, _, err := c.im.Apply(c.im.Index()+1, command)
	c.testCluster.must(err)
	c.im = im
}

// topic creates a topic. Each of its settings is NAME=VALUE.
func (c *oldCluster) topic(name string, partitions int, settings ...string) []*oldPartition {
	id, first := uuid.UUID{0xa, byte(len(c.partitions) + 1)}, len(c.partitions)
	configs := map[string]string{}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		configs[name] = value
	}
	c.apply(metadata.CreateTopic{
		ID: id, Name: name, Partitions: slices.Repeat([][]metadata.BrokerID{{1}}, partitions), Configs: configs,
		LeaderEpoch: oldEpoch,
	})
	for i := range int32(partitions) {
		c.partitions = append(c.partitions, &oldPartition{cluster: c, id: metadata.PartitionID{Topic: id, Partition: i}})
	}
	return c.partitions[first:]
}

// beginTxn opens a transaction of a producer in p. After prepareCommit, the coordinator has decided
// to commit it, and no marker is written yet.
func (c *oldCluster) beginTxn(producerID int64, p *oldPartition) (prepareCommit func()) {
	id := fmt.Sprint("txn-", producerID)
	c.apply(metadata.InitTxn{ID: id, ProducerID: producerID, TimeoutMillis: 1})
	t, _ := c.im.Txn(id)
	partitions := []metadata.TxnPartition{metadata.TxnPartition(p.id)}
	c.apply(metadata.AddToTxn{ID: id, Revision: t.Revision, Partitions: partitions})
	return func() {
		t, _ := c.im.Txn(id)
		c.apply(metadata.PrepareTxn{ID: id, Revision: t.Revision, Commit: true, Epoch: 1, NextProducerID: -1})
	}
}

func (c *oldCluster) newName() metadata.ObjectName {
	c.objects++
	return archive.NewObjectName(c.im, c.objects)
}

// backUp uploads all partitions, writes a backup, and returns the backup's name.
func (c *oldCluster) backUp() metadata.ObjectName {
	var ranges []archive.BackupRange
	for _, p := range c.partitions {
		ranges = append(ranges, archive.BackupRange{PartitionID: p.id, Start: p.start, End: p.end, Pointer: p.upload()})
	}
	return c.putBackup(archive.Backup{Ranges: ranges})
}

// writeInterim writes an interim backup, as garbage collection does if there are no backups.
func (c *oldCluster) writeInterim() metadata.ObjectName {
	return c.putBackup(archive.Backup{Partial: true, Interim: true})
}

func (c *oldCluster) putBackup(backup archive.Backup) metadata.ObjectName {
	c.nowMillis++
	backup.Image, backup.Name, backup.Cluster, backup.TimeMillis = c.im, c.newName(), c.im.ClusterID(), c.nowMillis
	object, err := backup.Encode()
	c.testCluster.must(err)
	c.testCluster.store.SetRawObject(archive.BackupKey(backup.Name), object)
	return backup.Name
}

// upload adds the new batches to the partition's archive, and commits the pointer.
func (p *oldPartition) upload() metadata.ArchivePointer {
	c, r := p.cluster, p.cluster.testCluster
	old := metadata.ArchivesOf(c.im).Pointer(p.id.Topic, p.id.Partition)
	if old.Exists() && old.End == p.end && len(p.uploaded) > 0 {
		return old
	}
	catalog := archive.Catalog{End: p.end, DataObjects: p.uploaded}
	producers, from := producer.NewState(math.MaxInt), int64(0)
	if n := len(p.uploaded); n > 0 {
		from = p.uploaded[n-1].End
	}
	var fresh []batch.Batch
	var aborted []files.AbortedTxn
	for i, b := range p.batches {
		if catalog.Epochs == nil || files.EpochAt(catalog.Epochs, b.BaseOffset()) != b.LeaderEpoch() {
			catalog.Epochs = append(catalog.Epochs, files.EpochStart{Epoch: b.LeaderEpoch(), Start: b.BaseOffset()})
		}
		if m, ok := producer.ParseMarker(b); ok && b.BaseOffset() >= from {
			if t, ok := producers.AbortedTxnEntry(m); ok {
				aborted = append(aborted, files.AbortedTxn{ProducerID: t.ProducerID, First: t.First, Last: t.Last})
			}
		}
		producers.Replay(b, 0)
		if b.BaseOffset() >= from {
			fresh = append(fresh, b)
		}
		if len(fresh) == 2 || len(fresh) == 1 && i == len(p.batches)-1 {
			catalog.DataObjects = append(catalog.DataObjects, p.putDataObject(fresh, aborted))
			fresh, aborted = nil, nil
		}
	}
	catalog.SetProducerState(producers)
	name := c.newName()
	object, pointer, err := catalog.Encode(p.id, name)
	r.must(err)
	p.catalog, p.uploaded = archive.CatalogKey(p.id, name), catalog.DataObjects
	r.store.SetRawObject(p.catalog, object)
	t, _ := c.im.TopicByID(p.id.Topic)
	c.apply(metadata.CommitArchives{Generation: name.Generation, Entries: []metadata.ArchiveCommit{{
		PartitionID: p.id, LeaderEpoch: t.Partitions[p.id.Partition].LeaderEpoch, Previous: old.Committed, Pointer: pointer,
	}}})
	return metadata.ArchivesOf(c.im).Pointer(p.id.Topic, p.id.Partition)
}

func (p *oldPartition) putDataObject(batches []batch.Batch, aborted []files.AbortedTxn) archive.DataObject {
	var builder archive.DataObjectBuilder
	for _, b := range batches {
		p.cluster.testCluster.must(builder.Add(b))
	}
	obj, index := builder.Finish(p.id, p.cluster.newName(), aborted)
	obj.UploadedMillis = p.cluster.nowMillis
	key := archive.DataObjectKey(p.id, obj.Name)
	p.cluster.testCluster.store.SetRawObject(key, append(slices.Concat(batches...), index...))
	p.dataObjects = append(p.dataObjects, key)
	return obj
}

// write appends n batches of one record, each a millisecond later than the one before.
func (p *oldPartition) write(n int) {
	for range n {
		p.append(0, nil, fmt.Appendf(nil, "record %d of %v", p.end, p.id))
	}
}

// append appends a batch of one record. It is in a transaction of producerID, unless that is 0.
func (p *oldPartition) append(producerID int64, key, value []byte) {
	p.cluster.nowMillis++
	o := batch.BuilderOptions{ProducerID: producerID, Transactional: producerID != 0}
	p.add(build(p.cluster.testCluster.t, o, batch.Record{Key: key, Value: value, Timestamp: p.cluster.nowMillis}))
}

// endTxn appends the marker that ends a producer's transaction.
func (p *oldPartition) endTxn(producerID int64, commit bool) {
	p.add(batch.EndTxnMarker(batch.TxnMarker{ProducerID: producerID, Commit: commit, Timestamp: p.cluster.nowMillis}))
}

func (p *oldPartition) add(b batch.Batch) {
	b.SetBaseOffset(p.end)
	b.SetLeaderEpoch(p.cluster.epoch)
	p.batches, p.end = append(p.batches, b), b.NextOffset()
}

func build(t *testing.T, o batch.BuilderOptions, record batch.Record) batch.Batch {
	t.Helper()
	builder := batch.NewBuilder(o)
	if err := builder.Append(record); err != nil {
		t.Fatal(err)
	}
	b, err := builder.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// summarize gives a line for each batch: its offsets, or a marker's outcome and producer id.
func summarize(batches []batch.Batch) (lines []string) {
	for _, b := range batches {
		switch kind, _, _ := batch.ParseControl(b); kind {
		case batch.ControlCommit:
			lines = append(lines, fmt.Sprint("commit ", b.ProducerID()))
		case batch.ControlAbort:
			lines = append(lines, fmt.Sprint("abort ", b.ProducerID()))
		default:
			lines = append(lines, fmt.Sprintf("%d-%d", b.BaseOffset(), b.LastOffset()))
		}
	}
	return lines
}
