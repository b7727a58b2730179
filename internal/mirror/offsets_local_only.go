package mirror

import "github.com/karstlog/karst/cluster/metadata"

// This file decides about an offset that a group has here and that the source does not supply.
//
// A copy follows what its source removes, or the group would skip records after the move. But an
// offset cannot be brought back, so it goes only if the source has confirmed that it has none, and
// if the source is known to have had one. Any other offset stays. One from before an adoption may
// point past records that a recovery has given up, whose offsets other records have taken since, so
// it moves back to where the log was cut.

// LocalOnlyOffset says what is known about an offset that the source does not supply.
type LocalOnlyOffset struct {
	// Confirmed says that the source has the topic, shows it and the group to the mirror's user,
	// and has no offset. It is false for a group that the filters leave out, or that could not be
	// read.
	Confirmed bool
	// CopiedFromHere says that the source had copied the group's offsets in the topic from this
	// cluster.
	CopiedFromHere bool
}

// ShouldRemove reports whether the local offset goes. movedHere says that a client has committed another
// offset of the group in the same topic here. The group's consumers have then left the source,
// where its offsets expire, and still need the copied ones for the partitions without new records.
func (l LocalOnlyOffset) ShouldRemove(local LocalOffset, movedHere bool) bool {
	return l.Confirmed && !movedHere && (local.Copied || local.Stale && l.CopiedFromHere)
}

// TruncationOffset returns the offset at which a copying partition was last truncated in order to copy again.
// It returns false if only an earlier copy did that. The partition's record of the truncation
// outlives the copy, but the end of a copy raises the leader epoch by metadata.EpochGap.
//
// A recovery of either cluster raises the epoch further, and hides that. A truncation then still
// counts, unless it only began the log: a group had better repeat records than skip them.
func TruncationOffset(p *metadata.Partition) (offset int64, ok bool) {
	r, rise := p.Rewind, p.LeaderEpoch-p.Rewind.Epoch
	hidden := rise >= metadata.MinRecoveryEpochJump && (r.To > 0 || r.Previous != 0)
	return r.To, r.Epoch != 0 && (rise < metadata.EpochGap || hidden)
}

// OffsetAfterTruncation returns where a group with an offset from before the adoption goes on, in a log that was
// cut and now begins at start. An offset below the start would reset the group, perhaps to the end.
func OffsetAfterTruncation(offset, truncatedAt, start int64) int64 {
	if offset < truncatedAt {
		return offset
	}
	return max(truncatedAt, start)
}
