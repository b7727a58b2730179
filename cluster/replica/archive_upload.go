package replica

import (
	"cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/commitlog"
)

// LeaderLog returns the log for the archive's uploader, if this broker leads the partition in the
// given epoch. The leadership may end while the log is read. That is safe, because the command that
// commits the upload to the metadata log is then rejected.
func (p *Partition) LeaderLog(epoch metadata.LeaderEpoch) (commitlog.UploadSource, error) {
	r := p.role.Load()
	return commitlog.UploadSource{Log: p.log}, cmp.Or(r.checkLeader(), r.checkEpoch(epoch))
}

// ReplicaLog returns the log of a leader or a follower, for uploading lost objects again.
func (p *Partition) ReplicaLog() (commitlog.UploadSource, error) {
	return commitlog.UploadSource{Log: p.log}, p.role.Load().err
}

// RaiseTieredLogStart raises the log start offset of a tiered partition to apply its retention.
// Unlike DeleteRecords, it also works while the partition is ingesting.
func (p *Partition) RaiseTieredLogStart(epoch metadata.LeaderEpoch, offset int64) error {
	log, err := p.LeaderLog(epoch)
	if err != nil {
		return err
	}
	if err := log.AdvanceStartOffset(offset); err != nil {
		return p.handleAppendError(err)
	}
	p.advanceWatermark(-1, 0, nil) // notify the followers
	return nil
}
