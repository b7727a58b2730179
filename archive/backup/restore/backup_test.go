package restore

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// oldEpoch is the leader epoch of all batches in a backup.
const oldEpoch = 3

// oldCluster scripts the cluster that was backed up. A test appends batches to its partitions, and
// backUp writes them to the rig's store in the real formats. Its clock is a day behind the rig's.
type oldCluster struct {
	rig        *rig
	im         *metadata.Image
	nowMillis  int64
	objects    uint64 // how many it has named
	partitions []*oldPartition
}

// oldPartition is the log of a partition of the old cluster.
type oldPartition struct {
	cluster    *oldCluster
	id         metadata.PartitionID
	start, end int64
	batches    []batch.Batch

	// The keys of the objects that the last backUp has written. Each piece has two batches.
	catalog string
	pieces  []string
}

func (r *rig) oldCluster() *oldCluster {
	c := &oldCluster{rig: r, im: metadata.Empty(), nowMillis: time.Now().Add(-24 * time.Hour).UnixMilli()}
	c.apply(metadata.SetClusterID{ID: uuid.UUID{0xa}})
	c.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}})
	c.apply(metadata.SetClaim{Claim: metadata.Claim{State: metadata.ClaimHeld, Generation: 1}})
	r.store.SetRaw(archive.OwnerKey, archive.OwnerOf(c.im).Encode())
	return c
}

// backUpTopic backs up a cluster whose only topic, t, has one partition of six records.
func (r *rig) backUpTopic() *oldPartition {
	old := r.oldCluster()
	p := old.topic("t", 1)[0]
	p.write(6)
	old.backUp()
	return p
}

func (c *oldCluster) apply(command metadata.Command) {
	c.rig.t.Helper()
	im, _, err := c.im.Apply(c.im.Index()+1, command)
	c.rig.must(err)
	c.im = im
}

func (c *oldCluster) topic(name string, partitions int) []*oldPartition {
	id, first := uuid.UUID{0xa, byte(len(c.partitions) + 1)}, len(c.partitions)
	c.apply(metadata.CreateTopic{ID: id, Name: name, Partitions: slices.Repeat([][]metadata.BrokerID{{1}}, partitions)})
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
	return archive.NewName(c.im, c.objects)
}

// backUp writes all partitions and a point, and returns the point's name.
func (c *oldCluster) backUp() metadata.ObjectName {
	c.nowMillis++
	point := archive.Point{Image: c.im}
	point.Name, point.Cluster, point.TimeMillis = c.newName(), c.im.ClusterID(), c.nowMillis
	for _, p := range c.partitions {
		point.Cuts = append(point.Cuts, archive.Cut{PartitionID: p.id, Start: p.start, End: p.end, Pointer: p.upload()})
	}
	object, err := point.Encode()
	c.rig.must(err)
	c.rig.store.SetRaw(archive.PointKey(point.Name), object)
	return point.Name
}

func (p *oldPartition) upload() metadata.Pointer {
	r := p.cluster.rig
	catalog := archive.Catalog{End: p.end, Stable: p.end, Epochs: []files.EpochStart{{Epoch: oldEpoch}}}
	p.pieces = nil
	for batches := range slices.Chunk(p.batches, 2) {
		var builder archive.PieceBuilder
		for _, b := range batches {
			r.must(builder.Add(b))
		}
		piece, index := builder.Finish(p.id, p.cluster.newName(), nil)
		key := archive.PieceKey(p.id, piece.Name)
		r.store.SetRaw(key, append(slices.Concat(batches...), index...))
		catalog.Pieces, p.pieces = append(catalog.Pieces, piece), append(p.pieces, key)
	}
	name := p.cluster.newName()
	object, pointer, err := catalog.Encode(p.id, name)
	r.must(err)
	p.catalog = archive.CatalogKey(p.id, name)
	r.store.SetRaw(p.catalog, object)
	return pointer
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
	p.add(build(p.cluster.rig.t, o, batch.Record{Key: key, Value: value, Timestamp: p.cluster.nowMillis}))
}

// endTxn appends the marker that ends a producer's transaction.
func (p *oldPartition) endTxn(producerID int64, commit bool) {
	p.add(batch.EndTxnMarker(batch.Marker{ProducerID: producerID, Commit: commit, Timestamp: p.cluster.nowMillis}))
}

func (p *oldPartition) add(b batch.Batch) {
	b.SetBaseOffset(p.end)
	b.SetLeaderEpoch(oldEpoch)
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
