package replica

import (
	"cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/commitlog"
)

// LeaderLog returns the log for the uploader, if this broker serves the partition as its leader in
// that epoch. The leadership may end while the log is read: the commit of the upload is the fence.
func LeaderLog(p *Partition, epoch metadata.LeaderEpoch) (commitlog.Source, error) {
	r := p.role.Load()
	return commitlog.Source{Log: p.log}, cmp.Or(r.leading(), r.checkEpoch(epoch))
}

// RaiseStart applies retention to a tiered partition. Unlike DeleteRecords, it also works on a
// copy.
func RaiseStart(p *Partition, epoch metadata.LeaderEpoch, offset int64) error {
	log, err := LeaderLog(p, epoch)
	if err != nil {
		return err
	}
	if err := log.AdvanceStart(offset); err != nil {
		return p.appendFailed(err)
	}
	p.advance(-1, 0, nil) // notify the followers
	return nil
}
