package backup

import (
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/replica"
)

// Kafka Streams calls DeleteRecords on its repartition topics for what it has consumed, every 30 s
// in each thread. If that removes records after a backup has chosen its offsets and before they are
// uploaded, a restored application would miss them, so the backup must be retried. A large
// application would make every attempt fail. DeleteRecords is therefore delayed during a backup
// attempt, for the partitions that lose records in no other way.

// maxDeletionDelay is how long DeleteRecords is delayed at most, counted from the beginning of an
// attempt at a backup. It is below the timeouts of clients. Without a limit, an unreachable object
// store would keep users from freeing disk space.
const maxDeletionDelay = 10 * time.Second

// purgeable reports whether a partition is backed up and loses records only through DeleteRecords.
// Partitions with retention or compaction do not count, because their records are expected to
// disappear.
func purgeable(p *replica.Partition) bool {
	t := &p.Settings().Topic
	return t.Archive.Backup && t.Retention.Age < 0 && t.Retention.Bytes < 0 && !t.Retention.Compact
}

// delayedDeletions holds the DeleteRecords requests that are delayed by one attempt at a backup.
type delayedDeletions struct {
	mu       sync.Mutex
	waiting  []func()
	released bool
}

func (d *delayedDeletions) add(deletion func()) (waits bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.released {
		d.waiting = append(d.waiting, deletion)
	}
	return !d.released
}

func (d *delayedDeletions) release() {
	d.mu.Lock()
	waiting := d.waiting
	d.waiting, d.released = nil, true
	d.mu.Unlock()
	for _, deletion := range waiting {
		deletion()
	}
}

// DelayDeleteRecords delays a DeleteRecords request if a running backup still needs the records of
// p. It then returns true, and calls deletion later. If it returns false, the caller deletes the
// records immediately.
func (s *Service) DelayDeleteRecords(p *replica.Partition, deletion func()) bool {
	s.leader.mu.Lock()
	c := s.leader.active
	s.leader.mu.Unlock()
	return c != nil && purgeable(p) && c.deletions.add(deletion)
}
