package mirror

import (
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
)

// The stored form of metadata.MirrorPartition is fixed, and has one offset, At, for three purposes.
// Only this file uses that field, and it gives each purpose a name:
//
//	the partition has failed   where it differs from the source   Failure.StoreIn, divergenceOffset
//	it is being copied         below where its keys are in doubt  StaleKeyRisk.StoreIn, StaleKeyRiskOf
//	a failover has ended it    how far it had been copied         endedAt, copiedTo

func hasFailed(p metadata.MirrorPartition) bool { return p.Cause != 0 }

// StoreIn returns the state of a partition with the failure added. f may be nil.
func (f *Failure) StoreIn(p metadata.MirrorPartition) metadata.MirrorPartition {
	if f == nil {
		return p
	}
	p.At, p.FromScratch, p.Reason = f.At, f.FromScratch, f.Text
	switch f.Reason {
	case Diverged:
		p.Cause = metadata.MirrorDiverged
	case SourceDeleted:
		p.Cause = metadata.MirrorTopicGone
	case TombstonesMissed:
		p.Cause = metadata.MirrorMissedDelete
	}
	return p
}

// divergenceOffset returns the offset from which a log that ends at end has other records than the source.
func divergenceOffset(p metadata.MirrorPartition, end int64) int64 {
	if p.Cause != metadata.MirrorDiverged {
		return end
	}
	return min(p.At, end)
}

// StaleKeyRiskOf returns the suspicion that the metadata stores for a partition.
func StaleKeyRiskOf(p metadata.MirrorPartition) StaleKeyRisk {
	if hasFailed(p) || p.Reason == "" {
		return StaleKeyRisk{}
	}
	return StaleKeyRisk{Unchecked: p.FromScratch, At: p.At}
}

// StoreIn returns the state of a partition with the suspicion added. A failure leaves no room for
// it, so the recovery of a partition whose keys are unchecked must copy all of it again.
func (s StaleKeyRisk) StoreIn(p metadata.MirrorPartition) metadata.MirrorPartition {
	p.FromScratch = p.FromScratch || s.Unchecked
	switch {
	case hasFailed(p):
	case s.Unchecked:
		p.At, p.Reason = s.At, uncheckedKeys
	case s.At > 0:
		p.At, p.Reason = s.At, "keys below offset "+strconv.FormatInt(s.At, 10)+" may have been deleted at the "+
			"source, which trimmed its log before all of it was copied"
	}
	return p
}

// endedAt returns the state that a failover leaves of a partition.
func endedAt(partition int32, copiedTo int64) metadata.MirrorPartition {
	return metadata.MirrorPartition{Partition: partition, At: copiedTo}
}

// copiedTo returns, by partition, the offset up to which an ended copy was equal to its source, or
// unknownEnd. After a failover from a source that still ran, a few more records may have arrived.
// The list is empty after a failover by an earlier release.
func copiedTo(t *metadata.MirrorTopic) (ends []int64) {
	if t.Ends != nil || !t.State.Ended() {
		return t.Ends
	}
	for _, p := range t.Partitions {
		ends = append(ends, p.At)
	}
	return ends
}
