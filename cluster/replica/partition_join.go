package replica

import (
	"slices"

	"github.com/karstlog/karst/cluster/partition"
)

// syncToJoinLocked asks for a sync of a follower that may join the ISR, because the leader admits it only
// after one. The background flush would take longer, and can be switched off.
func (p *Partition) syncToJoinLocked() {
	r, self := p.role.Load(), p.env.self
	if r.err != nil || slices.Contains(r.meta.ISR, self) || p.log.SyncedEnd() >= p.log.End() {
		return
	}
	if slices.ContainsFunc(p.mu.peers, func(q partition.Peer) bool { return q.Broker == self && q.MayJoin }) {
		p.env.requestSync(p.log)
	}
}
