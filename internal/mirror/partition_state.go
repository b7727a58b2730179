package mirror

import (
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
)

// The stored format of metadata.MirrorPartition is fixed, and its single offset field, At, has
// three meanings. Only this file uses that field, and it has accessors for each meaning:
//
//   - In a failed partition, At is where the log diverges from the source (Failure.StoreIn,
//     divergenceOffset).
//   - In a partition that is being mirrored, keys below At may be stale (StaleKeyRisk.StoreIn,
//     StaleKeyRiskOf).
//   - After a failover, At is how far the partition had been copied (endedAt, copiedTo).

func hasFailed(p metadata.MirrorPartition) bool { return p.Cause != 0 }

// StoreIn returns the state of a partition with the failure added. f may be nil.
func (f *Failure) StoreIn(p metadata.MirrorPartition) metadata.MirrorPartition {
	if f == nil {
		return p
	}
	p.At, p.FromScratch, p.Reason = f.At, f.FromScratch, f.Text
	switch f.Reason {
	case FailureDiverged:
		p.Cause = metadata.MirrorFailureDiverged
	case FailureSourceDeleted:
		p.Cause = metadata.MirrorFailureTopicGone
	case FailureTombstonesMissed:
		p.Cause = metadata.MirrorFailureMissedTombstones
	}
	return p
}

// divergenceOffset returns the offset from which a log that ends at end has other records than the source.
func divergenceOffset(p metadata.MirrorPartition, end int64) int64 {
	if p.Cause != metadata.MirrorFailureDiverged {
		return end
	}
	return min(p.At, end)
}

// StaleKeyRiskOf returns the risk that the metadata stores for a partition.
func StaleKeyRiskOf(p metadata.MirrorPartition) StaleKeyRisk {
	if hasFailed(p) || p.Reason == "" {
		return StaleKeyRisk{}
	}
	return StaleKeyRisk{Unchecked: p.FromScratch, At: p.At}
}

// StoreIn returns the state of a partition with the risk added. The state of a failed partition has
// no room for the risk, so the recovery of a partition whose keys are unchecked must copy all of it
// again.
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

// endedAt returns the state of a partition after a failover.
func endedAt(partition int32, copiedTo int64) metadata.MirrorPartition {
	return metadata.MirrorPartition{Partition: partition, At: copiedTo}
}

// copiedTo returns, by partition, the offset up to which a topic matched its source when mirroring
// ended, or unknownEnd. After a failover from a source that was still running, a few more records
// may have arrived. The list is empty if an earlier release performed the failover.
func copiedTo(t *metadata.MirrorTopic) (ends []int64) {
	if t.Ends != nil || !t.State.MirroringEnded() {
		return t.Ends
	}
	for _, p := range t.Partitions {
		ends = append(ends, p.At)
	}
	return ends
}
