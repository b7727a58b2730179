package replica

import "github.com/karstlog/karst/cluster/partition"

// truncateDivergedLog removes the records from a.To on. Package partition chooses that offset; see divergence.go.
func (s *session) truncateDivergedLog(d *followedPartition, a partition.Action) error {
	log, epoch := d.p.log, int32(d.machine.Epoch)
	s.f.all.truncated.Add(1)
	s.logger(d).Info("follower truncates its diverged log",
		"from", log.End(), "to", a.To, "high_watermark", log.HighWatermark())
	return log.TruncateTo(epoch, a.To)
}

// restartAtLeaderStart discards a log that ends before the leader's log start, and begins an empty one there.
func (s *session) restartAtLeaderStart(d *followedPartition, a partition.Action) error {
	log, epoch := d.p.log, int32(d.machine.Epoch)
	s.f.all.truncated.Add(1)
	s.logger(d).Warn("follower's log ends before the leader's log start offset; truncating the whole log",
		"end", log.End(), "offset", a.To)
	return log.TruncateFully(epoch, a.To)
}

// reportRejectedTruncation records that this follower keeps committed records, from the given offset
// on, which its leader lacks. It logs that only the first time.
func (s *session) reportRejectedTruncation(d *followedPartition, from int64) {
	hw := d.p.log.HighWatermark()
	if d.p.aheadOfLeader.Swap(&Difference{From: from, To: hw, Leader: s.f.source}) == nil {
		s.logger(d).Error("in-sync follower refuses to truncate committed records that the leader is missing",
			"offset", from, "high_watermark", hw)
	}
}
