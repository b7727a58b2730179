package txn

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// SyncProgress holds the end offset of a leader's log, and the offset up to which all in-sync
// replicas have synced it.
type SyncProgress struct {
	Epoch       metadata.LeaderEpoch // offsets of different epochs cannot be compared
	End, Synced int64
}

// LeaderPartitions gives access to the partitions that a broker leads. Both methods return false for any
// other partition.
type LeaderPartitions interface {
	ViewProducer(id string, at metadata.TxnPartition, producerID int64) (ProducerView, bool)
	Progress(at metadata.TxnPartition) (SyncProgress, bool)
}

// UnsyncedOutcomeReleaser decides when a leader may release unsynced outcomes. The outcome of a completed
// transaction stays in the metadata until its markers are on disk, so that a lost marker can be
// written again. The releaser records the end offset of a log at a moment when the log has all
// those markers. Once everything below that offset is synced, no power loss can reopen one of those
// transactions. An outcome thus usually stays in the metadata for about two seconds.
//
// The zero value is ready to use. It is not safe for concurrent use.
type UnsyncedOutcomeReleaser struct{ waits map[outcomeKey]pendingSync }

type outcomeKey struct {
	id string
	at metadata.TxnPartition
}

// pendingSync records that a log has the markers of all outcomes up to revision, provided that it
// loses nothing below end. It is valid for one leader epoch.
type pendingSync struct {
	revision uint64
	epoch    metadata.LeaderEpoch
	end      int64
}

// RunPass makes one pass over the unsynced outcomes in the metadata. It returns the logs that have
// lost a marker (see ProducerView.DecisionOfLostMarker), and the commands that release outcomes. The next
// call repeats whatever did not succeed.
func (k *UnsyncedOutcomeReleaser) RunPass(
	unsyncedTxns metadata.UnsyncedTxns, l LeaderPartitions,
) (lost []ProducerView, releases []metadata.Command) {
	r := releasePass{partitions: l, before: k.waits, waits: map[outcomeKey]pendingSync{}}
	for unsynced := range unsyncedTxns.All() {
		releases = append(releases, r.releaseCommands(unsynced)...)
	}
	k.waits = r.waits
	return r.lost, releases
}

type releasePass struct {
	partitions    LeaderPartitions
	before, waits map[outcomeKey]pendingSync // from the previous pass, and for the next pass
	lost          []ProducerView
}

// releaseCommands returns the commands that release a transactional id's outcomes whose markers are
// synced, one command for each revision.
func (r *releasePass) releaseCommands(k *metadata.UnsyncedTxnOutcomes) (releases []metadata.Command) {
	var revisions []uint64
	synced := map[uint64][]metadata.TxnPartition{}
	for _, p := range k.Partitions {
		revision, ok := r.syncedRevision(k.ID, p)
		if !ok || revision < p.Decisions[0].Revision { // the oldest outcome has a later revision by now: nothing to release
			continue
		}
		if synced[revision] == nil {
			revisions = append(revisions, revision)
		}
		synced[revision] = append(synced[revision], p.At)
	}
	for _, revision := range revisions {
		releases = append(releases, metadata.DropTxnDecisions(k.ID, revision, synced[revision]))
	}
	return releases
}

// syncedRevision returns the revision up to which the outcomes of a partition may be released.
func (r *releasePass) syncedRevision(id string, unsynced metadata.PartitionTxnOutcomes) (uint64, bool) {
	began, ok := r.partitions.Progress(unsynced.At)
	if !ok || !r.hasAllMarkers(id, unsynced) {
		return 0, false
	}
	now, ok := r.partitions.Progress(unsynced.At)
	if !ok || now.Epoch != began.Epoch {
		return 0, false
	}
	key := outcomeKey{id, unsynced.At}
	w, ok := r.before[key]
	if !ok || w.epoch != now.Epoch {
		w = pendingSync{revision: unsynced.Decisions[len(unsynced.Decisions)-1].Revision, epoch: now.Epoch, end: now.End}
	}
	if now.Synced < w.end {
		r.waits[key] = w
		return 0, false
	}
	return w.revision, true
}

// hasAllMarkers reports whether the log has the markers of all its unsynced outcomes. The outcomes
// have more than one producer id if the transactional id has exhausted its epochs.
func (r *releasePass) hasAllMarkers(id string, unsynced metadata.PartitionTxnOutcomes) bool {
	var seen []int64
	for _, d := range unsynced.Decisions {
		if slices.Contains(seen, d.ProducerID) {
			continue
		}
		seen = append(seen, d.ProducerID)
		l, ok := r.partitions.ViewProducer(id, unsynced.At, d.ProducerID)
		if !ok || l.Orphaned {
			return false
		}
		if _, lost := l.DecisionOfLostMarker(); lost {
			r.lost = append(r.lost, l)
			return false
		}
	}
	return true
}
