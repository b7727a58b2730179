package replica

import (
	"sort"

	"github.com/karstlog/karst/cluster/metadata"
)

// A power cut or an unclean election can take records from the end of a log, and new records then get
// their offsets. Whoever keeps a position elsewhere (a committed offset, share state) keeps the leader
// epoch with it, and compares the two here.

// EpochBelow returns the leader epoch of the record before an offset. It is false if this replica
// lacks the record, or has one there that its leader may not have.
func EpochBelow(p *Partition, offset int64) (metadata.LeaderEpoch, bool) {
	r := p.role.Load()
	if r.err != nil || offset > p.log.HighWatermark() && p.log.LastEpoch() != int32(r.meta.LeaderEpoch) {
		return 0, false
	}
	epoch := p.EpochAt(offset - 1)
	return epoch, epoch >= 0
}

// FirstAfter returns the offset from which on all records are of a later leader epoch than the given
// one. It is false if there are none yet, unless this broker leads in a later epoch.
func FirstAfter(p *Partition, epoch metadata.LeaderEpoch) (int64, bool) {
	r := p.role.Load()
	if r.err != nil || epoch >= r.meta.LeaderEpoch {
		return 0, false
	}
	start, end := p.log.Start(), p.log.End()
	first := start + int64(sort.Search(int(end-start), func(i int) bool { return p.EpochAt(start+int64(i)) > epoch }))
	return first, first < end || r.leads
}
