package coordinator

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/group"
)

// An offset commit can be synced to disk while the records below that offset are not. After a power
// failure, new records take the offsets of the lost ones, and the group would skip them. A client
// that commits a leader epoch detects that by itself (KIP-320). For other clients the coordinator
// records the epoch, if this broker has a replica in which to look it up, and later moves the
// offset back to where the lost records began.

// fillUnseenEpochs fills in UnseenEpoch for the offsets that come without a leader epoch.
func (c *Coordinator) fillUnseenEpochs(offsets []group.CommitOffset) {
	for i := range offsets {
		o := &offsets[i]
		if o.LeaderEpoch >= 0 {
			continue
		}
		if part, err := c.set.ByID(o.TopicID, o.Partition); err == nil {
			if epoch, ok := replica.EpochBelow(part, o.Offset); ok {
				o.UnseenEpoch = int32(epoch) + 1
			}
		}
	}
}

// Resume returns the offset at which a group goes on in a partition: the committed one, unless records
// below it were lost. It may read from the disk, so do not call it from View.
func (c *Coordinator) Resume(partition int32, o *group.Offset) int64 {
	if o.UnseenEpoch == 0 {
		return o.Offset
	}
	if part, err := c.set.ByID(o.TopicID, partition); err == nil {
		if first, ok := replica.FirstAfter(part, metadata.LeaderEpoch(o.UnseenEpoch-1)); ok {
			return min(o.Offset, first)
		}
	}
	return o.Offset
}
