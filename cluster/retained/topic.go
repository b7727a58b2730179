package retained

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/uuid"
)

// Topic is a deleted topic, as far as the brokers that have answered still retain it.
type Topic struct {
	ID                uuid.UUID
	Name              string
	ReplicationFactor int
	Settings          map[string]string
	Deleted           time.Time
	// Copies has the retained logs of each partition, the best one first.
	Copies [][]Copy

	// Only Service.Describe sets these. FreeBytes is the space for a restore on each broker, if all
	// retained logs are evicted.
	Notes     *wire.PbRetainedNotes
	FreeBytes map[metadata.BrokerID]int64
}

// Copy is one broker's retained log of a partition.
type Copy struct {
	Broker metadata.BrokerID
	*wire.PbRetainedLog
}

// Complete reports whether the log had all committed records at the deletion.
func (c Copy) Complete() bool { return c.Role != wire.PbRetainedLog_OUT_OF_SYNC }

// topicsOf merges the brokers' logs into topics, ordered by name and time. It omits empty topics.
func topicsOf(all answers) (topics []*Topic) {
	byID := map[uuid.UUID][]Copy{}
	for broker, a := range all {
		for _, l := range a.Logs {
			byID[idOf(l.TopicId)] = append(byID[idOf(l.TopicId)], Copy{broker, l})
		}
	}
	for id, copies := range byID {
		if slices.ContainsFunc(copies, func(c Copy) bool { return !c.Empty }) {
			topics = append(topics, topicOf(id, copies))
		}
	}
	slices.SortFunc(topics, func(a, b *Topic) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), a.Deleted.Compare(b.Deleted), a.ID.Compare(b.ID))
	})
	return topics
}

func topicOf(id uuid.UUID, copies []Copy) *Topic {
	slices.SortFunc(copies, func(a, b Copy) int {
		return cmp.Or(cmp.Compare(b.Role, a.Role), cmp.Compare(b.End, a.End), cmp.Compare(a.Broker, b.Broker))
	})
	// A broker that was far behind describes an older state, and notices the deletion later.
	newest := slices.MaxFunc(copies, func(a, b Copy) int { return cmp.Compare(a.MetadataIndex, b.MetadataIndex) })
	first := slices.MinFunc(copies, func(a, b Copy) int { return cmp.Compare(a.DeletedMillis, b.DeletedMillis) })
	t := &Topic{
		ID: id, Name: newest.Topic, ReplicationFactor: int(newest.ReplicationFactor), Settings: newest.Settings,
		Deleted: time.UnixMilli(first.DeletedMillis), Copies: make([][]Copy, newest.Partitions),
	}
	for _, c := range copies {
		if uint(c.Partition) < uint(len(t.Copies)) {
			t.Copies[c.Partition] = append(t.Copies[c.Partition], c)
		}
	}
	return t
}

// Bytes returns the size of the best copy of each partition.
func (t *Topic) Bytes() (n int64) {
	for _, copies := range t.Copies {
		if len(copies) > 0 {
			n += copies[0].Bytes
		}
	}
	return n
}

// Left returns the time until the best copy of a partition expires.
func (t *Topic) Left() time.Duration {
	var left []int64
	for _, copies := range t.Copies {
		if len(copies) > 0 {
			left = append(left, copies[0].LeftMillis)
		}
	}
	return time.Duration(slices.Min(left)) * time.Millisecond
}

// Incomplete counts the partitions of which no log is known to have all records.
func (t *Topic) Incomplete() (n int) {
	for _, copies := range t.Copies {
		if !slices.ContainsFunc(copies, func(c Copy) bool { return c.Complete() && c.LocalStart <= c.Start }) {
			n++
		}
	}
	return n
}

// CommittedProducers returns the producers whose transactions were committed, and may have no
// marker in the logs.
func (t *Topic) CommittedProducers() (ids []int64) {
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
