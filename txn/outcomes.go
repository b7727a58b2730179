package txn

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// SyncProgress says how far a leader's log is written, and how far all in-sync replicas have synced it.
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

// OutcomeReleaser decides when a leader may release kept decisions. A kept decision is the outcome of a
// completed transaction, which stays in the metadata so that a lost marker can be written again.
// The OutcomeReleaser notes where a log ends at a moment when the log has all those markers. Once everything
// below that end is synced, no power failure can reopen one of those transactions.
// A decision is thus usually kept for about two seconds.
//
// The zero OutcomeReleaser is ready. It is not safe for concurrent use.
type OutcomeReleaser struct{ waits map[outcomeKey]pendingSync }

type outcomeKey struct {
	id string
	at metadata.TxnPartition
}

// pendingSync records that a log has the markers of all decisions up to revision, provided that it
// keeps everything below end. It is valid for one leader epoch.
type pendingSync struct {
	revision uint64
	epoch    metadata.LeaderEpoch
	end      int64
}

// RunPass makes one pass over the outcomes of completed transactions that the metadata keeps. It
// returns the logs that have lost a marker (see Log.LostMarker), and the commands that release outcomes.
// The next call repeats whatever did not succeed.
func (k *OutcomeReleaser) RunPass(unsyncedTxns metadata.UnsyncedTxns, l LeaderPartitions) (lost []ProducerView, releases []metadata.Command) {
	r := releasePass{partitions: l, before: k.waits, waits: map[outcomeKey]pendingSync{}}
	for unsynced := range unsyncedTxns.All() {
		releases = append(releases, r.releaseCommands(unsynced)...)
	}
	k.waits = r.waits
	return r.lost, releases
}

type releasePass struct {
	partitions    LeaderPartitions
	before, waits map[outcomeKey]pendingSync // from the last round, and for the next round
	lost          []ProducerView
}

// releaseCommands returns the commands that release a transactional id's outcomes whose markers are
// synced, one command for each revision.
func (r *releasePass) releaseCommands(k *metadata.UnsyncedOutcomes) (releases []metadata.Command) {
	var revisions []uint64
	synced := map[uint64][]metadata.TxnPartition{}
	for _, p := range k.Partitions {
		revision, ok := r.syncedRevision(k.ID, p)
		if !ok || revision < p.Decisions[0].Revision { // the oldest decision has a later revision by now: nothing to drop
			continue
		}
		if synced[revision] == nil {
			revisions = append(revisions, revision)
		}
		synced[revision] = append(synced[revision], p.At)
	}
	for _, revision := range revisions {
		releases = append(releases, metadata.ReleaseDecisions(k.ID, revision, synced[revision]))
	}
	return releases
}

// syncedRevision returns the revision up to which the decisions of a partition may be released.
func (r *releasePass) syncedRevision(id string, unsynced metadata.PartitionOutcomes) (uint64, bool) {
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

// hasAllMarkers reports whether the log lacks no marker. The decisions name more than one producer
// id if the transactional id has used up its epochs.
func (r *releasePass) hasAllMarkers(id string, unsynced metadata.PartitionOutcomes) bool {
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
		if _, lost := l.LostMarker(); lost {
			r.lost = append(r.lost, l)
			return false
		}
	}
	return true
}
