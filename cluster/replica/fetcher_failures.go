package replica

import (
	"slices"

	"github.com/karstlog/karst/internal/failing"
)

// reportWriteResult records whether the follower could write what its leader has sent. A replica
// that a reassignment adds is not counted as out of sync, so its failure is the only sign of a
// stuck move.
func (d *followedPartition) reportWriteResult(err error) {
	set := d.f.all.set
	work := failing.Task{
		Kind: failing.Replication, Topic: d.p.Topic(), Partition: d.p.Index(), Owner: d, Grace: failing.FailoverGrace,
	}
	other := work
	other.Kind = failing.ReplicaMoves
	if slices.Contains(d.p.role.Load().meta.Adding, set.self) {
		work, other = other, work
	}
	set.env.failures.Report(other, nil) // a move may have begun or ended since the last report
	set.env.failures.Report(work, err)
}

// Ended reports whether the fetcher has dropped the partition, so that the failure tracker can
// forget its errors.
func (d *followedPartition) Ended() bool {
	d.f.mu.Lock()
	defer d.f.mu.Unlock()
	return d.gone
}
