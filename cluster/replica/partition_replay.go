package replica

import "time"

// CompactionRemovals is commitlog.TombstoneRemovals.Get for a partition that this broker leads. A reader that
// replays a compacted log needs it to know whether it has missed a tombstone.
func CompactionRemovals(p *Partition) (below, version int64) { return p.log.TombstoneRemovals().Get() }

// VerifyLeader reports whether this broker is certainly still the leader: no other leader can have
// committed anything before the call. Confirmed is weaker, because it stays true for a moment after
// a network partition. Unrivalled waits for a round trip to the followers, so a handler of the
// cluster port that calls it needs a connection of its own.
func VerifyLeader(p *Partition) bool {
	r := p.role.Load()
	if len(r.meta.Replicas) == 1 {
		return r.checkLeader() == nil
	}
	return p.Confirmed() && p.awaitConfirmation(r, time.Time{})
}
