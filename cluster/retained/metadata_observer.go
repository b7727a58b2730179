package retained

import (
	"maps"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// MetadataObserver collects deletions and transaction outcomes from each command of the metadata
// log. A subscription would merge commands, and could miss the last change of an ISR or a whole
// transaction.
type MetadataObserver struct {
	self metadata.BrokerID
	wake chan struct{} // wakes Service.Run
	mu   struct {
		sync.Mutex
		deletions map[uuid.UUID]*deletion
		outcomes  []outcome
		// lastWithName maps a name to the topic that had it last. It covers only some of the
		// deleted topics.
		lastWithName map[string]uuid.UUID
	}
}

// deletion is a topic as it was before its deletion.
type deletion struct {
	topic    *metadata.Topic
	settings map[string]string
	// before and after are the indexes of the images around the deletion. exact is false if a snapshot
	// has replaced the entries between them, in which the ISRs may have changed.
	before, after uint64
	exact         bool
}

// outcome is the end of a transaction that wrote to a deleted topic.
type outcome struct {
	topic uuid.UUID
	index uint64
	txn   *wire.PbRetainedTxn
}

// NewMetadataObserver returns the MetadataObserver of the broker self.
func NewMetadataObserver(self metadata.BrokerID) *MetadataObserver {
	o := &MetadataObserver{self: self, wake: make(chan struct{}, 1)}
	o.mu.deletions, o.mu.lastWithName = map[uuid.UUID]*deletion{}, map[string]uuid.UUID{}
	return o
}

// Observe records the effects of one metadata command. Pass it as quorum.Options.OnChange.
func (o *MetadataObserver) Observe(before, after *metadata.Image, c metadata.Command, topics []metadata.TopicChange) {
	if decided, ok := c.(metadata.PrepareTxn); ok {
		t, _ := after.Txn(decided.ID)
		o.addOutcomes(after, t)
	}
	o.noteNames(topics, c != nil)
	for _, change := range topics {
		if change.Before != nil && change.After == nil && o.isWorthRetaining(before, change.Before) {
			o.addDeletion(before, after, change.Before, c != nil)
		}
	}
}

// noteNames updates lastWithName. exact is false for a snapshot, which can hide both the creation
// and the deletion of a topic.
func (o *MetadataObserver) noteNames(topics []metadata.TopicChange, exact bool) {
	const maxNames = 10_000
	o.mu.Lock()
	defer o.mu.Unlock()
	if !exact || len(o.mu.lastWithName) > maxNames {
		clear(o.mu.lastWithName)
	}
	for _, change := range topics {
		if exact && change.Before != nil && change.After == nil {
			o.mu.lastWithName[change.Before.Name] = change.Before.ID
		}
	}
}

// wasLastWithName reports whether a deleted topic is known to be the last one that had the given
// name.
func (o *MetadataObserver) wasLastWithName(topic uuid.UUID, name string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.lastWithName[name] == topic
}

// isWorthRetaining is false for a topic of which the broker has no replica, for an internal topic
// that a restore replaces, and for the incomplete topic of a restore that is cancelled.
func (o *MetadataObserver) isWorthRetaining(im *metadata.Image, t *metadata.Topic) bool {
	r := metadata.RestoreOf(im)
	unfinished := r.InProgress() && r.Phase == metadata.RestorePhaseIngesting &&
		slices.ContainsFunc(r.Topics, func(restored metadata.RestoredTopic) bool { return restored.ID == t.ID })
	return !unfinished && !metadata.IsKarstInternal(t.Name) &&
		slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return slices.Contains(p.Replicas, o.self) })
}

func (o *MetadataObserver) addDeletion(before, after *metadata.Image, t *metadata.Topic, exact bool) {
	for txn := range after.ActiveTxns() {
		if txn.State.Prepared() {
			o.addOutcomes(after, txn)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.deletions[t.ID] = &deletion{
		topic: t, settings: before.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name}),
		before: before.Index(), after: after.Index(), exact: exact,
	}
	timeutil.Wake(o.wake)
}

// addOutcomes notes the outcome of a prepared transaction for each of its topics that is deleted.
func (o *MetadataObserver) addOutcomes(im *metadata.Image, t *metadata.Txn) {
	for i, p := range t.Partitions {
		if i > 0 && p.Topic == t.Partitions[i-1].Topic {
			continue
		}
		if _, exists := im.TopicByID(p.Topic); exists {
			continue
		}
		o.mu.Lock()
		o.mu.outcomes = append(o.mu.outcomes, outcome{p.Topic, im.Index(), &wire.PbRetainedTxn{
			ProducerId: t.ProducerID, Revision: t.Revision, Commit: t.State == metadata.TxnPrepareCommit,
		}})
		o.mu.Unlock()
		timeutil.Wake(o.wake)
	}
}

func (o *MetadataObserver) deletionOf(topic uuid.UUID) *deletion {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.deletions[topic]
}

// take returns the outcomes up to a metadata index, and forgets the deletions up to it.
func (o *MetadataObserver) take(index uint64) (due []outcome) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.mu.deletions, func(_ uuid.UUID, d *deletion) bool { return d.after <= index })
	o.mu.outcomes = slices.DeleteFunc(o.mu.outcomes, func(x outcome) bool {
		if x.index <= index {
			due = append(due, x)
		}
		return x.index <= index
	})
	return due
}

// newest returns the highest metadata index of anything that take has not taken.
func (o *MetadataObserver) newest() (index uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, d := range o.mu.deletions {
		index = max(index, d.after)
	}
	for _, x := range o.mu.outcomes {
		index = max(index, x.index)
	}
	return index
}

// roleOf returns the role that the replica of a broker had in a partition.
func (d *deletion) roleOf(broker metadata.BrokerID, partition int32) wire.PbRetainedLog_Role {
	switch p := &d.topic.Partitions[partition]; {
	case !d.exact && len(p.Replicas) > 1:
		return wire.PbRetainedLog_OUT_OF_SYNC
	case d.exact && p.Leader == broker:
		return wire.PbRetainedLog_LEADER
	case d.exact && slices.Contains(p.ISR, broker):
		return wire.PbRetainedLog_IN_SYNC
	case slices.Contains(p.ELR, broker) || slices.Equal(p.Replicas, []metadata.BrokerID{broker}):
		return wire.PbRetainedLog_ELIGIBLE
	}
	return wire.PbRetainedLog_OUT_OF_SYNC
}
