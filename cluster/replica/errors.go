package replica

import (
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
)

// UnknownPartitionError means that the topic has no partition with the requested index.
type UnknownPartitionError struct {
	Topic     string
	Partition int32
}

func (e *UnknownPartitionError) Error() string {
	return fmt.Sprintf("topic %q has no partition %d", e.Topic, e.Partition)
}

// NotLeaderError rejects a request that only the leader may serve. Waiting requests also fail with
// it when the leadership ends. Leader is -1 if the partition has no leader. Epoch is the newest
// leader epoch that this broker knows.
type NotLeaderError struct {
	Leader metadata.BrokerID
	Epoch  metadata.LeaderEpoch
}

func (e *NotLeaderError) Error() string {
	return "not the leader: " + whoLeads(e.Leader, e.Epoch)
}

func whoLeads(leader metadata.BrokerID, epoch metadata.LeaderEpoch) string {
	if leader == metadata.NoBroker {
		return "no leader is available"
	}
	return fmt.Sprintf("broker %d is the leader in epoch %d", leader, epoch)
}

// FencedEpochError rejects a client whose leader epoch is older than the current one (KIP-320). It
// carries the current leader, which the newest Fetch versions include in the response.
type FencedEpochError struct {
	Requested metadata.LeaderEpoch
	Current   metadata.LeaderEpoch
	Leader    metadata.BrokerID
}

func (e *FencedEpochError) Error() string {
	return fmt.Sprintf("leader epoch %d is older than the current epoch %d", e.Requested, e.Current)
}

// UnknownEpochError rejects a client that knows a newer leader epoch than this broker, whose image
// is therefore behind (KIP-320).
type UnknownEpochError struct{ Requested, Current metadata.LeaderEpoch }

func (e *UnknownEpochError) Error() string {
	return fmt.Sprintf("leader epoch %d is newer than the latest known epoch %d", e.Requested, e.Current)
}

// NotEnoughReplicasError rejects an append with acks=all while the ISR is smaller than
// min.insync.replicas. Nothing was written.
type NotEnoughReplicasError struct{ InSync, Wanted int }

func (e *NotEnoughReplicasError) Error() string {
	return fmt.Sprintf("not enough in-sync replicas: %d in sync, %d required", e.InSync, e.Wanted)
}

// NotEnoughReplicasAfterAppendError means that the ISR fell below min.insync.replicas after the append: the records are in the log and may
// become visible; the outcome is unknown.
type NotEnoughReplicasAfterAppendError struct{ InSync, Wanted int }

func (e *NotEnoughReplicasAfterAppendError) Error() string {
	return fmt.Sprintf("not enough in-sync replicas after the append: %d in sync, %d required", e.InSync, e.Wanted)
}

// HighWatermarkBehindError means that a new leader cannot report its high watermark yet, because it
// may be lower than the one that clients have seen under the previous leader (KIP-207).
type HighWatermarkBehindError struct{ HighWatermark, EpochStart int64 }

func (e *HighWatermarkBehindError) Error() string {
	return fmt.Sprintf("the high watermark %d has not reached the start offset %d of the current leader epoch",
		e.HighWatermark, e.EpochStart)
}

// NotReplicaError rejects a follower that has no replica of the partition, or is not registered.
type NotReplicaError struct{ Broker metadata.BrokerID }

func (e *NotReplicaError) Error() string {
	return fmt.Sprintf("broker %d has no replica of the partition", e.Broker)
}

// StaleBrokerError rejects a follower that is not the registered incarnation of its broker
// (KIP-903).
type StaleBrokerError struct{ Broker metadata.BrokerID }

func (e *StaleBrokerError) Error() string {
	return fmt.Sprintf("stale request: broker id %d is now registered to a different process", e.Broker)
}

// RemovedError means that this broker has no replica of the partition any more.
type RemovedError struct {
	Leader metadata.BrokerID
	Epoch  metadata.LeaderEpoch
}

func (e *RemovedError) Error() string {
	return "the replica was reassigned to another broker; " + whoLeads(e.Leader, e.Epoch)
}

// DeleteRecordsTimeoutError means that not every live replica had deleted the records in time. The
// leader has deleted them.
type DeleteRecordsTimeoutError struct{}

func (e *DeleteRecordsTimeoutError) Error() string {
	return "not all replicas have deleted the records yet"
}

// IngestEndingError rejects a producer while a mirror or a restore of the partition is about to
// end. The producer should retry.
type IngestEndingError struct{ Topic, Owner string }

func (e *IngestEndingError) Error() string {
	return fmt.Sprintf("topic %s will accept writes when %s has finished copying it", e.Topic, e.Owner)
}

// NotIngestingError rejects the batches of a mirror or a restore for a partition that is not
// ingesting, or whose ingest has ended.
type NotIngestingError struct{}

func (e *NotIngestingError) Error() string {
	return "the partition is not being copied by a mirror or a restore"
}

// IngestBacklogError pauses a mirror or a restore until the in-sync followers have caught up.
type IngestBacklogError struct{}

func (e *IngestBacklogError) Error() string {
	return "the mirror or restore is waiting for the in-sync followers to catch up"
}

// ArchiveCatchUpError means that an elected leader is missing archived records, and serves no
// requests until it has them.
type ArchiveCatchUpError struct {
	End, ArchiveEnd int64
	Unclaimed       bool  // the archive's end is unknown until `kctl store claim` has run
	Err             error // from the last attempt to read the archive, or nil
}

func (e *ArchiveCatchUpError) Error() string {
	text := fmt.Sprintf("the leader's log ends at offset %d; the leader must first download the records up to offset "+
		"%d from the object store",
		e.End, e.ArchiveEnd)
	if e.Unclaimed {
		text = "the cluster was recovered, and the object store may contain records that this leader is missing"
	}
	if e.Err != nil {
		text += ": " + e.Err.Error()
	}
	return text
}

func (e *ArchiveCatchUpError) Unwrap() error { return e.Err }
