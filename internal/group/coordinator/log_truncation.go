package coordinator

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
)

// An offset commit can be synced to disk while the records below that offset are not. After a power
// loss, new records reuse the offsets of the lost ones, and the group would skip them. A client
// that commits a leader epoch detects this truncation on its own (KIP-320). For other clients the
// coordinator records the epoch, if this broker has a replica in which to look it up, and later
// moves the offset back to where the lost records began.

// fillUnseenEpochs sets UnseenEpoch where it cannot be derived from the client's leader epoch. Some
// clients send no epoch, and some always send 0.
func (c *Coordinator) fillUnseenEpochs(offsets []group.OffsetToCommit) {
	im := c.set.Image()
	for i := range offsets {
		o := &offsets[i]
		t, ok := im.TopicByID(o.TopicID)
		if !ok || uint(o.Partition) >= uint(len(t.Partitions)) {
			continue
		}
		p, sent := &t.Partitions[o.Partition], metadata.LeaderEpoch(o.LeaderEpoch)
		if sent >= 0 && (sent >= p.LeaderEpoch || p.Ingest != nil) {
			continue
		}
		seen, known := p.LeaderEpoch, sent >= 0 // without a replica, only this bound is known
		if part, err := c.set.ByID(o.TopicID, o.Partition); err == nil {
			if epoch, ok := part.EpochBefore(o.Offset); ok || p.Leader == c.self {
				seen, known = epoch, ok
			}
		}
		if known && seen > sent {
			o.UnseenEpoch = int32(seen) + 1
		}
	}
}

// UnreadLeaderEpoch returns a leader epoch such that the group has read no record of that epoch or
// a later one. It returns 0 if that is unknown.
func UnreadLeaderEpoch(o *group.Offset) int32 { return max(o.UnseenEpoch, o.LeaderEpoch+1) }

// ResumeOffset returns the offset at which a group continues in a partition: the committed offset,
// unless records below it were lost. It may read from the disk, so do not call it from WithGroup.
func (c *Coordinator) ResumeOffset(partition int32, o *group.Offset) int64 {
	if o.UnseenEpoch == 0 {
		return o.Offset
	}
	if part, err := c.set.ByID(o.TopicID, partition); err == nil {
		if first, ok := part.FirstOffsetAfterEpoch(metadata.LeaderEpoch(o.UnseenEpoch - 1)); ok {
			return min(o.Offset, first)
		}
	}
	return o.Offset
}
