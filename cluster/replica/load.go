package replica

import (
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

// backlogBytes is the size from which a partition's fetch outside the ISR counts as catching up. A
// follower that is kept out of the ISR, but keeps up, gets less at a time.
const backlogBytes = 256 << 10

// replicationLoad counts the bytes that no topic's counter has.
type replicationLoad struct{ fetched, backlog, ownBacklog atomic.Int64 }

// countBacklog notes that n bytes have gone to a follower, which may be this broker.
func (p *Partition) countBacklog(follower metadata.BrokerID, n int) {
	if n >= backlogBytes && !slices.Contains(p.role.Load().meta.ISR, follower) {
		p.env.load.backlog.Add(int64(n))
		if follower == p.env.self {
			p.env.load.ownBacklog.Add(int64(n))
		}
	}
}

// CatchUpBytes returns the bytes with which this broker's own replicas have caught up.
func CatchUpBytes(s *Set) int64 { return s.env.load.ownBacklog.Load() }

// BytesHandled returns the bytes that this broker has handled. The sums fall when a topic is deleted.
func BytesHandled(s *Set) impairment.Load {
	l := impairment.Load{Written: s.env.load.fetched.Load(), Backlog: s.env.load.backlog.Load()}
	for t := range s.byID.all() {
		l.Written += t.bytesIn.Load()
		l.Transferred += t.bytesOut.Load() + t.replicated.Load()
	}
	l.Transferred += l.Written
	return l
}
