package replica

import (
	"sort"

	"github.com/karstlog/karst/cluster/metadata"
)

// A power loss or an unclean election can remove records from the end of a log, and new records
// then get their offsets. Any component that stores a position elsewhere, such as a committed
// offset or share group state, stores the leader epoch with it, and validates both against the log
// with the methods in this file.

// EpochBefore returns the leader epoch of the record before an offset. It returns false if this
// replica does not have that record, or if the record is uncommitted and the leader may not have
// it.
func (p *Partition) EpochBefore(offset int64) (metadata.LeaderEpoch, bool) {
	r := p.role.Load()
	if r.err != nil || offset > p.log.HighWatermark() && p.log.LastEpoch() != int32(r.meta.LeaderEpoch) {
		return 0, false
	}
	epoch := p.EpochAt(offset - 1)
	return epoch, epoch >= 0
}

// FirstOffsetAfterEpoch returns the first offset whose record has a later leader epoch than the given one. If
// there is no such record yet, a leader in a later epoch returns its log end, and any other replica
// returns false.
func (p *Partition) FirstOffsetAfterEpoch(epoch metadata.LeaderEpoch) (int64, bool) {
	r := p.role.Load()
	if r.err != nil || epoch >= r.meta.LeaderEpoch {
		return 0, false
	}
	start, end := p.log.Start(), p.log.End()
	first := start + int64(sort.Search(int(end-start), func(i int) bool { return p.EpochAt(start+int64(i)) > epoch }))
	return first, first < end || r.leads
}

// ResumeOffset returns the offset at which a reader should continue. The reader has reached the
// given offset, and has read no record of the leader epoch unseen or later (0 if that is unknown).
// The result is lower than offset if such records have since replaced ones that it has read. An
// idle log without such records is not loaded.
func (p *Partition) ResumeOffset(offset int64, unseen int32) int64 {
	if unseen > 0 && p.log.LastEpoch() >= unseen {
		if first, ok := p.FirstOffsetAfterEpoch(metadata.LeaderEpoch(unseen - 1)); ok {
			return min(offset, first)
		}
	}
	return offset
}
