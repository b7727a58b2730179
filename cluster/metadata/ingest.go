package metadata

import (
	"fmt"

	"github.com/karstlog/karst/internal/util/uuid"
)

// An ingesting partition gets its batches from a mirror's source, a backup or retained logs instead
// of from producers, and keeps their offsets and leader epochs. Ingesting is a state of the
// partition: followers and consumers work as usual, and the log end offset records the progress.
// This package knows nothing about the source.
//
// Two kinds of numbers in the ingested batches can collide with local ones. They carry the source's
// leader epochs, so the partition's epoch is kept above those. They also carry the source's
// producer ids, and both clusters count from 0, so the cluster's first ingest advances its producer
// id counter far ahead.

// IngestPhase determines whether an ingesting partition accepts batches from its source, and which
// error its producers get.
type IngestPhase int8

// The phases of a partition that a mirror or a restore fills. Their values are stored.
const (
	// IngestPhaseRunning accepts batches from the source, and rejects producers with a
	// non-retriable error.
	IngestPhaseRunning IngestPhase = 1
	// IngestPhaseDraining accepts batches from the source, and gives producers a retriable error,
	// because the ingest is about to end.
	IngestPhaseDraining IngestPhase = 2
	// IngestPhaseEnding accepts no more batches. The leader appends the closing transaction markers
	// and proposes IngestStepClear.
	IngestPhaseEnding IngestPhase = 3
	// IngestPhaseReadOnly rejects producers and ingests nothing. The log is local, so the
	// transactions in it still get their markers.
	IngestPhaseReadOnly IngestPhase = 4
)

// Ingest is the state of an ingesting partition. It is shared between images: do not modify.
type Ingest struct {
	Phase IngestPhase
	// Owner names what runs the ingest, such as `mirror "old"`. It appears in the errors that
	// producers get.
	Owner string
	// HoldRetention suspends retention and compaction in the partition.
	HoldRetention bool
	// LocalIDsBelow is the value of the producer id counter before the cluster's first ingest. An
	// ingested producer id below it may also belong to a local producer. Apply fills it.
	LocalIDsBelow int64
}

// AcceptsBatches reports whether the leader may append batches from the source. c may be nil.
func (c *Ingest) AcceptsBatches() bool {
	return c != nil && (c.Phase == IngestPhaseRunning || c.Phase == IngestPhaseDraining)
}

// SourceOwnsLog reports whether the log's offsets and transactions still belong to the source. c
// may be nil.
func (c *Ingest) SourceOwnsLog() bool { return c != nil && c.Phase != IngestPhaseReadOnly }

// Ending reports whether the phase is IngestPhaseEnding, in which the leader writes its closing
// transaction markers. c may be nil.
func (c *Ingest) Ending() bool { return c != nil && c.Phase == IngestPhaseEnding }

// IngestRewind records the last time that an ingesting partition was truncated in order to ingest
// records again. A replica cannot detect that from leader epochs, because the source may use the
// same epochs for different records. So each replica truncates its log according to this record
// before it leads or follows, however late it returns. The record is therefore kept after the
// ingest has ended. The zero IngestRewind means that there was no truncation.
type IngestRewind struct {
	Epoch LeaderEpoch // the first leader epoch after the truncation
	// Previous is the Epoch of the previous truncation, or 0. A replica that has missed that
	// truncation too empties its log.
	Previous LeaderEpoch
	To       int64 // the records from this offset on are removed; 0: the whole log
}

// IngestStep is the kind of an IngestChange.
type IngestStep int8

// The kinds of change to an ingesting partition. Their values are stored.
const (
	// IngestStepBegin makes a partition an ingesting partition, in a new leader epoch above
	// SourceEpoch. It is rejected while another mirror or restore fills the partition, or while an
	// ingest is ending.
	IngestStepBegin IngestStep = 1
	// IngestStepUpdate replaces the partition's ingest state with IngestChange.Ingest. It skips a
	// partition whose ingest is ending or has ended.
	IngestStepUpdate IngestStep = 2
	// IngestStepRaiseEpoch lifts the leader epoch to SourceEpoch + IngestEpochHeadroom, unless it
	// is above SourceEpoch.
	IngestStepRaiseEpoch IngestStep = 3
	// IngestStepEnd puts a partition into IngestPhaseEnding, in a leader epoch at least
	// EpochGapAfterIngest above both SourceEpoch and the current epoch. A partition in
	// IngestPhaseReadOnly accepts producers immediately.
	IngestStepEnd IngestStep = 4
	// IngestStepClear lets producers write to a partition in IngestPhaseEnding, provided that its
	// leader epoch is still LeaderEpoch.
	IngestStepClear IngestStep = 5
	// IngestStepRewind truncates the partition to the offset To, and shrinks the ISR to the leader.
	// It is rejected unless the partition has a leader, and its leader epoch is still LeaderEpoch.
	IngestStepRewind IngestStep = 6
)

const (
	// IngestEpochHeadroom is how far an ingesting partition's leader epoch is raised above the
	// source's, so that few of the source's elections need a command.
	IngestEpochHeadroom LeaderEpoch = 100
	// EpochGapAfterIngest separates the leader epochs of local records from those that the source
	// will use later.
	EpochGapAfterIngest LeaderEpoch = 10_000
	// MaxSourceEpoch is the highest leader epoch that can be ingested. It leaves room in an int32
	// for EpochGapAfterIngest and for later elections.
	MaxSourceEpoch LeaderEpoch = 2_000_000_000
)

// AllPartitions as IngestChange.Partition selects every partition of the topic.
const AllPartitions int32 = -1

// IngestChange is one change to the ingest state of a partition. The comment of each IngestStep
// names the other fields that apply.
type IngestChange struct {
	TopicID     uuid.UUID
	Partition   int32
	Step        IngestStep
	Ingest      Ingest
	SourceEpoch LeaderEpoch // the highest leader epoch of the source that the proposer knows
	LeaderEpoch LeaderEpoch // precondition
	To          int64
}

// AlterIngest applies its changes in order. A rejected IngestStepBegin or IngestStepRewind fails
// the whole command. The other steps skip a partition that is deleted or no longer in the expected
// state, so they can be repeated.
type AlterIngest struct{ Changes []IngestChange }

func (AlterIngest) isCommand() {}

// IngestingError rejects a change to a partition that a mirror or a restore is filling.
type IngestingError struct {
	Topic  string
	Ingest Ingest
}

func (e *IngestingError) Error() string {
	if e.Ingest.Phase == IngestPhaseReadOnly {
		return fmt.Sprintf("topic %s was made read-only by %s", e.Topic, e.Ingest.Owner)
	}
	return fmt.Sprintf("topic %s is read-only while %s copies it", e.Topic, e.Ingest.Owner)
}

// IngestOf returns the state of the topic's first ingesting partition, or nil if it has none.
func IngestOf(t *Topic) *Ingest {
	for i := range t.Partitions {
		if c := t.Partitions[i].Ingest; c != nil {
			return c
		}
	}
	return nil
}

// usesIngest reports whether a command uses FeatureIngest.
func usesIngest(c Command) bool {
	switch c := c.(type) {
	case CreateTopic:
		return c.Ingest != nil
	case CreatePartitions:
		return c.Ingest != nil
	case AlterIngest, AlterRestore:
		return true
	}
	return false
}

// ingestHistory is what the cluster must remember from past mirrors and restores. It is zero until
// the first ingest.
type ingestHistory struct {
	localIDsBelow int64 // see Ingest.LocalIDsBelow
	// deletedEpoch is the highest leader epoch of the topics deleted since the cluster's first
	// ingest. An ingest can recreate a deleted topic with the same id, and neither brokers nor
	// clients accept a lower epoch under that id.
	deletedEpoch LeaderEpoch
}
