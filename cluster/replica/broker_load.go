package replica

import (
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

// backlogBytes is the size from which a partition's fetch outside the ISR counts as catching up. A
// follower that is kept out of the ISR, but keeps up, fetches less at a time.
const backlogBytes = 256 << 10

// replicationLoad counts the replication bytes that the per-topic counters do not cover.
type replicationLoad struct{ fetched, backlog, ownBacklog atomic.Int64 }

// countBacklog records that n bytes were transferred to a follower, which may be this broker.
func (p *Partition) countBacklog(follower metadata.BrokerID, n int) {
	if n >= backlogBytes && !slices.Contains(p.role.Load().meta.ISR, follower) {
		p.env.load.backlog.Add(int64(n))
		if follower == p.env.self {
			p.env.load.ownBacklog.Add(int64(n))
		}
	}
}

// CatchUpBytes returns the number of bytes that this broker's own replicas have fetched to catch
// up.
func CatchUpBytes(s *Set) int64 { return s.env.load.ownBacklog.Load() }

// BytesHandled returns the number of bytes that this broker has written and transferred. The totals
// decrease when a topic is deleted.
func BytesHandled(s *Set) impairment.BrokerLoad {
	l := impairment.BrokerLoad{Written: s.env.load.fetched.Load(), Backlog: s.env.load.backlog.Load()}
	for t := range s.byID.all() {
		l.Written += t.bytesIn.Load()
		l.Transferred += t.bytesOut.Load() + t.replicated.Load()
	}
	l.Transferred += l.Written
	return l
}
