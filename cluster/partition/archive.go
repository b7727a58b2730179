package partition

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// The archive wins. It has only committed records, but after an unclean election or a lost disk the
// new leader may lack them. If that leader took writes, its records would reuse archived offsets,
// and one empty replica would erase years of a topic. So a leader first checks that its log has the
// archive's last epoch and end, and otherwise serves nobody until Repair has made it so.
//
// A follower of a tiered topic never copies what only the archive has. It drops its log and goes on
// at the archive's end.

// Archived is what a partition's pointer says. It is zero if there is none, and also if the topic
// is neither tiered nor backed up any more.
type Archived struct {
	Start, End int64
	LastEpoch  metadata.LeaderEpoch // of offset End-1; -1 if that was deleted before the archive began
	Tiered     bool
}

// HeldBy reports whether a log continues the archive. It calls epochAt, the leader epoch of an
// offset or -1, only if the log's last epoch does not decide.
func (a Archived) HeldBy(log LogState, epochAt func(offset int64) metadata.LeaderEpoch) bool {
	switch {
	case max(log.Start, log.LocalStart) >= a.End: // it has no record that could differ
		return true
	case log.End < a.End || log.LastEpoch < a.LastEpoch:
		return false
	case log.LastEpoch == a.LastEpoch, a.LastEpoch < 0:
		return true
	}
	return epochAt(a.End-1) == a.LastEpoch
}

// Outlived reports whether a log that is only backed up has gone on without its archive: it has
// committed records of a later epoch. That follows a recovery of the metadata, or a time without
// the store. A backup must not take acknowledged records back, so such a log leads as it is. Its
// archive begins anew, and the points keep the old one.
func (a Archived) Outlived(log LogState, epochAt func(offset int64) metadata.LeaderEpoch) bool {
	return !a.Tiered && log.LastEpoch > a.LastEpoch && epochAt(log.HighWatermark-1) > a.LastEpoch
}

// RepairInput is what Repair compares.
type RepairInput struct {
	Log LogState
	// EndOf searches the log as in Follower.HandleResponse.
	EndOf func(metadata.LeaderEpoch) EpochEnd
	// Epochs are the archive's, ascending, each with its end.
	Epochs []EpochEnd
	// Compacted says that the log or the archive may lack records because of later ones.
	Compacted bool
}

// Repair returns what a leader does to a log that does not hold the archive: RestartAtArchive, or
// Truncate or Restart, after which it copies the archive from the log's end on.
//
// A compacted log keeps nothing. It may have dropped records in favour of those that must go, and
// the archive may have dropped tombstones that it needs.
func (a Archived) Repair(in RepairInput) Action {
	to := a.divergence(in)
	switch {
	case a.Tiered: // records that were deleted before the divergence stay deleted
		return Action{Kind: RestartAtArchive, To: a.End, LogStart: max(a.Start, min(in.Log.Start, to))}
	case in.Compacted || to <= a.Start || to < in.Log.LocalStart:
		return Action{Kind: Restart, To: a.Start}
	}
	return Action{Kind: Truncate, To: to}
}

// divergence returns an offset below which the log and the archive agree. It stops at the high
// watermark, because the epochs of copied records say nothing beyond it; see copying.go.
func (a Archived) divergence(in RepairInput) int64 {
	for _, e := range slices.Backward(in.Epochs) {
		if own := in.EndOf(e.Epoch); own.Epoch == e.Epoch {
			return min(own.End, e.End, in.Log.HighWatermark)
		}
	}
	return 0
}

// Skips reports whether a follower should try RestartAtArchive before it fetches: it has nothing to
// keep (KIP-1023). If the store is away, it fetches as usual.
func (a Archived) Skips(log LogState) bool { return log.Start == log.End && a.Passed(log) }

// Passed reports whether RestartAtArchive would take a follower forward. It then loses nothing,
// even in the ISR: each of its records is in the archive, or has lost against it.
func (a Archived) Passed(log LogState) bool { return a.Tiered && log.End < a.End }

// moved handles a fetch below the leader's local start. A follower whose image is behind the
// leader's waits for it.
func (a Archived) moved(r FetchResponse, log LogState) Action {
	if !a.Passed(log) {
		return Action{Kind: Wait}
	}
	return Action{Kind: RestartAtArchive, To: a.End, LogStart: min(max(a.Start, r.LogStart), a.End)}
}
