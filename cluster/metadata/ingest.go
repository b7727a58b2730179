package metadata

import (
	"fmt"

	"github.com/karstlog/karst/internal/util/uuid"
)

// A copying partition takes its batches from a source outside the cluster, with their offsets and
// leader epochs, instead of from producers. It is a role of the partition: followers and consumers
// work as always, and the log's end is the progress. This package does not know the source.
//
// Two things of the source can collide with ours. Its leader epochs are in the log, so the
// partition's epoch stays above them. Its producer ids are in the log, and both clusters count from
// 0, so the first copy moves this cluster's counter far away.

// IngestPhase says what a copying partition does, and what its producers are told.
type IngestPhase int8

// The phases of a partition that a mirror or a restore fills. Their values are stored.
const (
	// IngestRunning accepts copied batches, and refuses producers with an error that they do not
	// retry.
	IngestRunning IngestPhase = 1
	// IngestDraining accepts copied batches and gives producers a retriable error, because the copy
	// is about to end.
	IngestDraining IngestPhase = 2
	// IngestEnding accepts no more batches. The leader appends the closing transaction markers and
	// proposes ClearIngest.
	IngestEnding IngestPhase = 3
	// IngestReadOnly refuses producers and copies nothing. Its log is local, so the transactions in it
	// still get their markers.
	IngestReadOnly IngestPhase = 4
)

// Ingest is the state of a copying partition. It is shared between images: do not modify.
type Ingest struct {
	Phase IngestPhase
	// Owner names what runs the copy, such as `mirror "old"`. It appears in the errors that
	// producers get.
	Owner string
	// HoldRetention suspends retention and compaction in the partition.
	HoldRetention bool
	// LocalIDsBelow is the producer id counter before the cluster's first copy. A copied id below it
	// may also belong to a local producer. Apply fills it.
	LocalIDsBelow int64
}

// AcceptsBatches reports whether the leader may append copied batches. c may be nil.
func (c *Ingest) AcceptsBatches() bool {
	return c != nil && (c.Phase == IngestRunning || c.Phase == IngestDraining)
}

// SourceOwnsLog reports whether the log's offsets and transactions are still the source's. c may be nil.
func (c *Ingest) SourceOwnsLog() bool { return c != nil && c.Phase != IngestReadOnly }

// Ending reports whether the copy is in IngestEnding, in which the leader writes its closing
// transaction markers. c may be nil.
func (c *Ingest) Ending() bool { return c != nil && c.Phase == IngestEnding }

// Rewind records the last time that a copying partition was truncated in order to copy again.
// Leader epochs cannot show that to a replica, because the source may use the same ones for other
// records. So each replica truncates by this record before it leads or follows, however late it
// returns. The record therefore outlives the copy. The zero Rewind means never.
type Rewind struct {
	Epoch LeaderEpoch // the first leader epoch after the truncation
	// Previous is the Epoch of the previous truncation, or 0. A replica that has missed that
	// truncation too empties its log.
	Previous LeaderEpoch
	To       int64 // the records from here on are gone; 0: the log begins anew
}

// IngestStep is one kind of IngestChange.
type IngestStep int8

// The kinds of change to a copying partition. Their values are stored.
const (
	// BeginIngest makes a partition a copying partition, in a new leader epoch above SourceEpoch. It
	// is refused while another mirror or restore fills the partition, or while a copy is ending.
	BeginIngest IngestStep = 1
	// UpdateIngest replaces the partition's copy state with IngestChange.Ingest. It skips a partition
	// whose copy is ending or has ended.
	UpdateIngest IngestStep = 2
	// RaiseEpoch lifts the leader epoch to SourceEpoch + EpochLead, unless it is above SourceEpoch.
	RaiseEpoch IngestStep = 3
	// EndIngest puts a partition into IngestEnding, in a leader epoch at least EpochGap above both
	// SourceEpoch and the current epoch. A partition in IngestReadOnly accepts producers at once.
	EndIngest IngestStep = 4
	// ClearIngest lets producers write to a partition in IngestEnding, provided that its leader epoch
	// is still LeaderEpoch.
	ClearIngest IngestStep = 5
	// RewindIngest truncates the partition to the offset To, and shrinks the ISR to the leader. It is
	// refused unless the partition has a leader, and its leader epoch is still LeaderEpoch.
	RewindIngest IngestStep = 6
)

const (
	// EpochLead is how far a copying partition's epoch is put ahead of the source's, so that few of
	// the source's elections need a command.
	EpochLead LeaderEpoch = 100
	// EpochGap separates the epochs of local records from those that the source goes on to use.
	EpochGap LeaderEpoch = 10_000
	// MaxSourceEpoch is the highest leader epoch that can be copied. It leaves room in an int32 for
	// EpochGap and for later elections.
	MaxSourceEpoch LeaderEpoch = 2_000_000_000
)

// AllPartitions as IngestChange.Partition stands for each partition of the topic.
const AllPartitions int32 = -1

// IngestChange is one change to the copy state of a partition. The comment of each IngestStep says
// which of the other fields apply.
type IngestChange struct {
	TopicID     uuid.UUID
	Partition   int32
	Step        IngestStep
	Ingest      Ingest
	SourceEpoch LeaderEpoch // the highest leader epoch of the source that the proposer knows
	LeaderEpoch LeaderEpoch // precondition
	To          int64
}

// AlterIngest applies its changes in order. A refused BeginIngest or RewindIngest fails the whole
// command. The other steps skip a partition that is gone or no longer in the expected state, so
// they can be repeated.
type AlterIngest struct{ Changes []IngestChange }

func (AlterIngest) isCommand() {}

// IngestingError refuses a change to a partition that a mirror or a restore is filling.
type IngestingError struct {
	Topic  string
	Ingest Ingest
}

func (e *IngestingError) Error() string {
	if e.Ingest.Phase == IngestReadOnly {
		return fmt.Sprintf("topic %s was made read-only by %s", e.Topic, e.Ingest.Owner)
	}
	return fmt.Sprintf("topic %s is read-only while %s copies it", e.Topic, e.Ingest.Owner)
}

// IngestOf returns the state of the topic's first copying partition, or nil if it has none.
func IngestOf(t *Topic) *Ingest {
	for i := range t.Partitions {
		if c := t.Partitions[i].Ingest; c != nil {
			return c
		}
	}
	return nil
}

// usesIngest reports whether a command uses the feature IngestFeature.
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
// the first partition is copied.
type ingestHistory struct {
	localIDsBelow int64 // see Copy.LocalIDsBelow
	// deletedEpoch is the highest leader epoch of the topics deleted since the cluster's first
	// copy. A copy can bring a deleted topic's id back, and neither brokers nor clients accept a
	// lower epoch under the same id.
	deletedEpoch LeaderEpoch
}
