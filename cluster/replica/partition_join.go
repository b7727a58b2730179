package replica

import (
	"slices"

	"github.com/karstlog/karst/cluster/partition"
)

// syncToJoinLocked requests a sync of the log if this follower is outside the ISR and may join it,
// because the leader admits a follower only after a sync. The background flush would take longer,
// and can be switched off.
func (p *Partition) syncToJoinLocked() {
	r, self := p.role.Load(), p.env.self
	if r.err != nil || slices.Contains(r.meta.ISR, self) || p.log.SyncedEnd() >= p.log.End() {
		return
	}
	if slices.ContainsFunc(p.mu.peers, func(q partition.Peer) bool { return q.Broker == self && q.MayJoinISR }) {
		p.env.requestSync(p.log)
	}
}
