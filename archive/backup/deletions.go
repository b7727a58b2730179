package backup

import (
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/replica"
)

// Kafka Streams deletes what it has consumed from its repartition topics, every 30 s in each
// thread. If that takes records between a cut and their upload, a restored application would miss
// them, and the cut is taken again. A large application would spoil every cut. So deletions wait.

// maxDeletionDelay is how long after the beginning of a cut they go ahead all the same. It stays
// below the timeouts of clients, and a store that is away must keep nobody from making room.
const maxDeletionDelay = 10 * time.Second

// purgeable holds for a backed-up partition that loses records only by DeleteRecords. Where
// retention may take them, they were due to go.
func purgeable(p *replica.Partition) bool {
	t := &p.Settings().Topic
	return t.Archive.Backup && t.Retention.Age < 0 && t.Retention.Bytes < 0 && !t.Retention.Compact
}

// deletions are those that wait for one cut.
type deletions struct {
	mu       sync.Mutex
	waiting  []func()
	released bool
}

func (d *deletions) add(deletion func()) (waits bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.released {
		d.waiting = append(d.waiting, deletion)
	}
	return !d.released
}

func (d *deletions) release() {
	d.mu.Lock()
	waiting := d.waiting
	d.waiting, d.released = nil, true
	d.mu.Unlock()
	for _, deletion := range waiting {
		deletion()
	}
}

// Postpone reports whether a cut needs the records of p. Then it calls deletion later.
func (s *Service) Postpone(p *replica.Partition, deletion func()) bool {
	s.leader.mu.Lock()
	c := s.leader.active
	s.leader.mu.Unlock()
	return c != nil && purgeable(p) && c.deletions.add(deletion)
}
