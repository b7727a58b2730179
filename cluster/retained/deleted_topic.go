package retained

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
)

// DeletedTopic is a deleted topic, merged from the retained logs of the brokers that have
// responded.
type DeletedTopic struct {
	ID                uuid.UUID
	Name              string
	ReplicationFactor int
	Settings          map[string]string
	Deleted           time.Time
	// Logs holds the retained logs of each partition, the best one first.
	Logs [][]PartitionLog

	// Only Service.Describe sets these. FreeBytes is the space for a restore on each broker, if all
	// retained logs are evicted.
	Notes     *wire.PbRetainedNotes
	FreeBytes map[metadata.BrokerID]int64
}

// PartitionLog is one broker's retained log of a partition.
type PartitionLog struct {
	Broker metadata.BrokerID
	*wire.PbRetainedLog
}

// HasAllCommittedRecords reports whether the log had all committed records at the deletion.
func (c PartitionLog) HasAllCommittedRecords() bool { return c.Role != wire.PbRetainedLog_OUT_OF_SYNC }

// topicsOf merges the brokers' logs into topics, ordered by name and time. It omits empty topics.
func topicsOf(all responses) (topics []*DeletedTopic) {
	byID := map[uuid.UUID][]PartitionLog{}
	for broker, a := range all {
		for _, l := range a.Logs {
			byID[idOf(l.TopicId)] = append(byID[idOf(l.TopicId)], PartitionLog{broker, l})
		}
	}
	for id, logs := range byID {
		if slices.ContainsFunc(logs, func(c PartitionLog) bool { return !c.Empty }) {
			topics = append(topics, topicOf(id, logs))
		}
	}
	slices.SortFunc(topics, func(a, b *DeletedTopic) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), a.Deleted.Compare(b.Deleted), a.ID.Compare(b.ID))
	})
	return topics
}

func topicOf(id uuid.UUID, logs []PartitionLog) *DeletedTopic {
	slices.SortFunc(logs, func(a, b PartitionLog) int {
		return cmp.Or(cmp.Compare(b.Role, a.Role), cmp.Compare(b.End, a.End), cmp.Compare(a.Broker, b.Broker))
	})
	// A broker that was far behind describes an older state, and notices the deletion later.
	newest := slices.MaxFunc(logs, func(a, b PartitionLog) int { return cmp.Compare(a.MetadataIndex, b.MetadataIndex) })
	first := slices.MinFunc(logs, func(a, b PartitionLog) int { return cmp.Compare(a.DeletedMillis, b.DeletedMillis) })
	t := &DeletedTopic{
		ID: id, Name: newest.Topic, ReplicationFactor: int(newest.ReplicationFactor), Settings: newest.Settings,
		Deleted: time.UnixMilli(first.DeletedMillis), Logs: make([][]PartitionLog, newest.Partitions),
	}
	for _, c := range logs {
		if uint(c.Partition) < uint(len(t.Logs)) {
			t.Logs[c.Partition] = append(t.Logs[c.Partition], c)
		}
	}
	return t
}

// Bytes returns the total size of the best log of each partition.
func (t *DeletedTopic) Bytes() (n int64) {
	for _, logs := range t.Logs {
		if len(logs) > 0 {
			n += logs[0].Bytes
		}
	}
	return n
}

// TimeUntilExpiry returns the time until the best log of any partition expires.
func (t *DeletedTopic) TimeUntilExpiry() time.Duration {
	var left []int64
	for _, logs := range t.Logs {
		if len(logs) > 0 {
			left = append(left, logs[0].LeftMillis)
		}
	}
	return time.Duration(slices.Min(left)) * time.Millisecond
}

// IncompletePartitions counts the partitions of which no log is known to have all records.
func (t *DeletedTopic) IncompletePartitions() (n int) {
	for _, logs := range t.Logs {
		if !slices.ContainsFunc(logs, func(c PartitionLog) bool { return c.HasAllCommittedRecords() && c.LocalStart <= c.Start }) {
			n++
		}
	}
	return n
}

// ProducersWithCommittedTxns returns the producers whose transactions were committed, and may have
// no marker in the logs.
func (t *DeletedTopic) ProducersWithCommittedTxns() (ids []int64) {
	for _, txn := range t.Notes.GetTxns() {
		if txn.Commit {
			ids = append(ids, txn.ProducerId)
		}
	}
	return ids
}

// mergeNotes keeps the newest offset of each group and partition. Of a producer's transactions it
// keeps the first, because no later one can have written to the topic.
func mergeNotes(a, b *wire.PbRetainedNotes) *wire.PbRetainedNotes {
	offsets, txns := slices.Concat(a.GetOffsets(), b.GetOffsets()), map[int64]*wire.PbRetainedTxn{}
	byKey := func(x, y *wire.PbRetainedOffset) int {
		return cmp.Or(bytes.Compare(x.Group, y.Group), cmp.Compare(x.Partition, y.Partition))
	}
	slices.SortFunc(offsets, func(x, y *wire.PbRetainedOffset) int {
		return cmp.Or(byKey(x, y), cmp.Compare(y.CommitMillis, x.CommitMillis), cmp.Compare(y.Offset, x.Offset))
	})
	for _, txn := range slices.Concat(a.GetTxns(), b.GetTxns()) {
		if known := txns[txn.ProducerId]; known == nil || txn.Revision < known.Revision {
			txns[txn.ProducerId] = txn
		}
	}
	return &wire.PbRetainedNotes{
		Offsets: slices.CompactFunc(offsets, func(x, y *wire.PbRetainedOffset) bool { return byKey(x, y) == 0 }),
		Txns: slices.SortedFunc(maps.Values(txns), func(x, y *wire.PbRetainedTxn) int {
			return cmp.Compare(x.ProducerId, y.ProducerId)
		}),
	}
}
