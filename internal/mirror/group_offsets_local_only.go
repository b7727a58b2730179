package mirror

import "github.com/karstlog/karst/cluster/metadata"

// This file decides what happens to a local-only offset: one that a group has in this cluster and
// that the source does not return.
//
// A mirror must delete the offsets that its source deletes, or the group would skip records after
// migrating. But a deleted offset cannot be restored, so it is removed only if the source has
// confirmed that it has none, and is known to have had one. Any other offset is kept. An offset
// from before an adoption may point past records that a recovery has discarded, and whose offsets
// now belong to other records, so it is rewound to the offset at which the log was truncated.

// LocalOnlyOffset describes what is known about a local offset that the source does not return.
type LocalOnlyOffset struct {
	// Confirmed indicates that the source has the topic, that the mirror's user can describe both
	// the topic and the group, and that the group has no offset. It is false for a group that the
	// filters exclude, or that could not be read.
	Confirmed bool
	// CopiedFromHere indicates that the source had copied the group's offsets in the topic from
	// this cluster.
	CopiedFromHere bool
}

// ShouldRemove reports whether the local offset must be deleted. movedHere indicates that a client
// has committed another offset of the group in the same topic locally. The group's consumers have
// then left the source, where its offsets expire, and they still need the copied offsets for the
// partitions without new records.
func (l LocalOnlyOffset) ShouldRemove(local LocalGroupOffset, movedHere bool) bool {
	return l.Confirmed && !movedHere && (local.Copied || local.Stale && l.CopiedFromHere)
}

// TruncationOffset returns the offset at which a mirror partition was last truncated in order to be
// copied again. It returns false if the truncation belongs to an earlier period of mirroring. The
// partition's record of a truncation remains after mirroring ends, but that end can be recognized
// because it raises the leader epoch by metadata.EpochGapAfterIngest.
//
// A metadata recovery in either cluster raises the epoch even further (metadata.MinRecoveryEpochJump), and
// hides that jump. A truncation then still counts, unless it only initialized the log, because it
// is better for a group to repeat records than to skip them.
func TruncationOffset(p *metadata.Partition) (offset int64, ok bool) {
	r, rise := p.Rewind, p.LeaderEpoch-p.Rewind.Epoch
	hidden := rise >= metadata.MinRecoveryEpochJump && (r.To > 0 || r.Previous != 0)
	return r.To, r.Epoch != 0 && (rise < metadata.EpochGapAfterIngest || hidden)
}

// OffsetAfterTruncation returns where a group with an offset from before the adoption resumes, in a
// log that was truncated at truncatedAt and now begins at start. An offset below start would
// trigger an offset reset, possibly to the end of the log.
func OffsetAfterTruncation(offset, truncatedAt, start int64) int64 {
	if offset < truncatedAt {
		return offset
	}
	return max(truncatedAt, start)
}
