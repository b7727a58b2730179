package sim

import (
	"testing"
	"time"
)

// archiveOptions returns short worlds with an object store, in which a few faults happen often. The
// seed chooses between tiering, backup and both.
func archiveOptions(seed uint64, faults ...Fault) Options {
	o := RandomOptions(seed).WithObjectStore().WithOnlyFaults(faults...)
	o.FaultPeriod, o.FaultEvery, o.Producers, o.ProduceInterval = 3*time.Second, 300*time.Millisecond, 1, 25*time.Millisecond
	o.RaftLag, o.Store.MaxWait, o.Store.BackupRetention = 0, 0, time.Second
	return o
}

// requireOccurred fails a scenario that no longer reaches the events that it is meant to test.
func requireOccurred(t *testing.T, counts map[string]int64) {
	t.Helper()
	t.Log(counts)
	for what, n := range counts {
		if n == 0 && *one == 0 {
			t.Errorf("no world had %s", what)
		}
	}
}

// A leader that is missing archived records restores them before it serves clients, and the uploads
// that its predecessor still had in progress are rejected.
func TestLeaderRestoresArchivedRecordsBeforeServing(t *testing.T) {
	sum := scenario(t, 72, func(seed uint64) Options {
		o := archiveOptions(seed, FaultUncleanElection, FaultUncleanElection, FaultStoreSlow)
		o.Topics[0].Partitions, o.Store.RetentionBytes, o.Producers, o.Consumers = 1, -1, 3, 0
		o.FaultEvery, o.Store.LocalBytes = 600*time.Millisecond, 0
		return o
	})
	requireOccurred(t, map[string]int64{"a repaired leader": sum.Repairs, "a refused commit": sum.Fenced})
}

// A sole replica that returns with an empty disk loses no archived record, and followers restart at
// the archive's end, with its producer state.
func TestArchivedRecordsSurviveDiskLoss(t *testing.T) {
	sum := scenario(t, 12, func(seed uint64) Options {
		o := archiveOptions(seed, FaultWipeDisk, FaultWipeDisk, FaultLongOutage, FaultPowerLoss, FaultStoreOutage)
		o.Topics = []TopicOptions{{Partitions: 1, Replicas: 1, MinInsync: 1}, {Partitions: 1, Replicas: 3, MinInsync: 2}}
		o.Store.Tiered, o.TxnProducers = seed%4 != 0, int(seed%2)*2
		o.Store.Backup = o.Store.Backup || !o.Store.Tiered
		return o
	})
	requireOccurred(t, map[string]int64{"a repaired leader": sum.Repairs, "a restarted follower": sum.Restarts})
}

// Records are deleted while uploads are in progress, and the next leader does not know of the
// deletion.
func TestLogStartMayPassTheArchiveEnd(t *testing.T) {
	scenario(t, 16, func(seed uint64) Options {
		o := archiveOptions(seed, FaultTrim, FaultLaggingSuccessor, FaultLaggingSuccessor, FaultStoreSlow)
		o.Topics[0].Partitions, o.FaultEvery = 1, 400*time.Millisecond
		o.Store.MaxWait = time.Duration(min(seed%4, 1)) * time.Second
		o.Store.Tiered, o.Store.Backup, o.Store.BackupEvery = seed%4 == 0, true, 5*time.Second
		o.SegmentBytes, o.Store.DataObjectBytes, o.MaxLag = 1<<15, 1<<15, 2*time.Second
		return o
	})
}

// Backups hold whole transactions even with compaction, leader changes and lost markers.
func TestBackupsHoldWholeTransactions(t *testing.T) {
	sum := scenario(t, 24, func(seed uint64) Options {
		o := archiveOptions(seed, FaultKillLeader, FaultPowerLossAll, FaultRaftElection)
		o.TxnProducers, o.Producers, o.Consumers, o.FaultEvery = 3, 0, 0, 600*time.Millisecond
		o.Store.Backup, o.Store.BackupEvery = true, 100*time.Millisecond
		if seed%2 == 0 {
			o.Faults, o.Store.BackupEvery, o.Store.MaxWait = []Fault{FaultLaggingSuccessor}, 5*time.Second, 5*time.Second
			o.SegmentBytes, o.Store.DataObjectBytes, o.Store.LocalBytes = 1<<15, 1<<15, -1
		}
		if o.Topics[0].Compact = seed%3 == 0; o.Topics[0].Compact {
			o.DeleteRetention, o.SegmentBytes = time.Millisecond, 1024
		}
		return o
	})
	requireOccurred(t, map[string]int64{"a complete point": sum.Backups})
}

// Uploads, merges, retention and deleted topics leave garbage, while store requests take effect
// late and controllers change.
func TestGCKeepsReferencedObjects(t *testing.T) {
	sum := scenario(t, 12, func(seed uint64) Options {
		o := archiveOptions(seed, FaultStoreSlow, FaultStoreFlaky, FaultRaftElection, FaultKillRaftLeader, FaultRecreateTopic, FaultTrim)
		o.FaultEvery = 600 * time.Millisecond
		if seed%4 == 0 { // many small data objects in one segment
			o.SegmentBytes, o.Store.DataObjectBytes, o.Store.RetentionBytes, o.Store.LocalBytes = 1<<16, 1<<16, -1, -1
			o.Faults, o.FaultPeriod = []Fault{FaultRaftElection}, 5*time.Second
		}
		return o
	})
	requireOccurred(t, map[string]int64{"a deleted object": sum.Collected, "a merge": sum.Merges})
}
