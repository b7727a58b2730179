package replica

import "github.com/karstlog/karst/cluster/metadata"

// IdleReader is the fast path for the partitions of a fetch that have no new records, which are
// usually nearly all of them. It takes no lock and never waits. It reads the clock only once, so it
// is valid for one pass over the partitions, during which the caller must not wait either.
type IdleReader struct {
	committed, allowFollower bool
	mayRedirect              bool  // a leader may send this client to a follower
	now                      int64 // see env.confirmationClock
}

// IdleReader begins a pass. It uses only the fields of q that all partitions of a fetch share:
// ReadCommitted, AllowFollower and Rack.
func (s *Set) IdleReader(q ReadRequest) IdleReader {
	return IdleReader{
		committed: q.ReadCommitted, allowFollower: q.AllowFollower && !s.env.mayHaveCutOffFollowers(),
		mayRedirect: q.Rack != "" && s.env.servesFromAnotherRack(q.Rack), now: s.env.confirmationClock(),
	}
}

// Offsets holds the offsets that a fetch response reports for an idle partition.
type Offsets struct{ HighWatermark, StableOffset, LogStart int64 }

// Prefetch loads the log's offsets into the CPU cache. A tight loop over Prefetch overlaps the
// cache misses of many partitions, whereas a loop over IdleReader.Read would wait for each in turn.
func (p *Partition) Prefetch() {
	if p.log != nil {
		p.log.Start()
		p.log.StableOffset()
	}
}

// Read reports whether Partition.Read, without a FetchedEpoch, is certain to return nothing but the
// partition's offsets, and then sets them in res. If it returns false, the caller must use
// Partition.Read.
func (x *IdleReader) Read(p *Partition, from int64, current metadata.LeaderEpoch, res *Offsets) bool {
	r := p.role.Load()
	if r.checkCanServe(x.allowFollower) != nil || r.checkEpoch(current) != nil {
		return false
	}
	stable, hw, start := p.log.StableOffset(), p.log.HighWatermark(), p.log.Start()
	before := hw
	if x.committed {
		before = stable
	}
	if from < max(before, start) || from > p.log.End() || hw < p.ackedUnsynced.Load() {
		return false
	}
	if r.leads && len(r.meta.Replicas) > 1 && (x.mayRedirect || !p.stillConfirmed(r, x.now)) {
		return false
	}
	res.StableOffset, res.HighWatermark, res.LogStart = stable, hw, start
	return true
}
