package replica

import "github.com/karstlog/karst/cluster/metadata"

// IdlePartitionReader is the fast path for the partitions of a fetch that have no new records,
// which are usually nearly all of them. It takes no lock and never waits. It reads the clock only
// once, so it is valid for one pass over the partitions, during which the caller must not wait
// either.
type IdlePartitionReader struct {
	committed, allowFollower bool
	mayRedirect              bool  // a leader may send this client to a follower
	now                      int64 // see env.confirmationClock
}

// IdlePartitionReader begins a pass. It uses only the fields of q that all partitions of a fetch
// share: ReadCommitted, AllowFollower and Rack.
func (s *Set) IdlePartitionReader(q ReadRequest) IdlePartitionReader {
	return IdlePartitionReader{
		committed: q.ReadCommitted, allowFollower: q.AllowFollower && !s.env.mayHaveCutOffFollowers(),
		mayRedirect: q.Rack != "" && s.env.servesFromAnotherRack(q.Rack), now: s.env.confirmationClock(),
	}
}

// IdlePartitionOffsets holds the offsets that a fetch response reports for an idle partition.
type IdlePartitionOffsets struct{ HighWatermark, StableOffset, LogStart int64 }

// WarmCPUCache loads the log's offsets into the CPU cache. A tight loop over WarmCPUCache overlaps
// the cache misses of many partitions, whereas a loop over IdlePartitionReader.Read would wait for
// each in turn.
func (p *Partition) WarmCPUCache() {
	if p.log != nil {
		p.log.Start()
		p.log.StableOffset()
	}
}

// Read reports whether Partition.Read, without a FetchedEpoch, is certain to return nothing but the
// partition's offsets, and then sets them in res. If it returns false, the caller must use
// Partition.Read.
func (x *IdlePartitionReader) Read(p *Partition, from int64, current metadata.LeaderEpoch, res *IdlePartitionOffsets) bool {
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
