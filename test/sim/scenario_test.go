package sim

import (
	"os"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

// scenario runs n worlds that draw makes. -more multiplies the number, and -seed replays one world.
func scenario(t *testing.T, n int, draw func(seed uint64) Options) (sum Result) {
	t.Helper()
	testkit.Slow(t)
	if *one != 0 {
		for _, o := range withEachDurability(draw(*one)) {
			if sum = Run(o, os.Stdout); sum.Err != nil {
				t.Fatal(sum.Err)
			}
		}
		return sum
	}
	var all []Options
	for i := range uint64(n * *more) {
		all = append(all, withEachDurability(draw(*first+i))...)
	}
	return runAll(t, all)
}

// powerLossOptions returns worlds of one or three brokers with frequent power losses.
func powerLossOptions(seed uint64) Options {
	o := RandomOptions(seed).WithOnlyFaults(FaultPowerLossAll, FaultPowerLoss, FaultDelayedSync, FaultRaftElection)
	o.TxnProducers, o.Producers, o.Consumers, o.PowerLossAfterTxn = 3, 0, 0, 0.1
	o.FaultPeriod, o.FaultEvery, o.SegmentBytes = 4*time.Second, 700*time.Millisecond, 512
	if seed%4 != 0 {
		o.Brokers, o.Topics = 1, []TopicOptions{{Partitions: 1 + int(seed%2), Replicas: 1, MinInsync: 1}}
	}
	return o
}

// A transaction whose marker is lost keeps its outcome, and ends.
func TestTransactionsSurvivePowerLoss(t *testing.T) {
	if sum := scenario(t, 80, powerLossOptions); sum.MarkerRewrites == 0 {
		t.Error("no marker was lost and written again")
	}
}

// A transaction that begins in the same metadata log entry that completes the previous one behaves
// like any other, even with leader changes and power losses.
func TestPipelinedTransactionsSurviveFaults(t *testing.T) {
	sum := scenario(t, 20, func(seed uint64) Options {
		o := RandomOptions(seed).WithOnlyFaults(FaultPowerLossAll, FaultKillLeader, FaultIsolate, FaultRaftElection)
		o.TxnProducers, o.Producers, o.Consumers, o.FaultPeriod = 4, 0, 0, 4*time.Second
		return o
	})
	if sum.PipelinedTxns == 0 {
		t.Error("no entry was shared")
	}
}

// Compaction removes nothing that is needed to rewrite a lost marker.
func TestCompactedTransactionsSurvivePowerLoss(t *testing.T) {
	draw := func(seed uint64) Options {
		o := powerLossOptions(seed)
		o.Brokers, o.Topics = 1, []TopicOptions{{Partitions: 3, Replicas: 1, MinInsync: 1, Compact: true}}
		o.PowerLossAfterTxn, o.DeleteRetention, o.SegmentBytes = 0.03, time.Millisecond, 400
		return o
	}
	scenario(t, 80, draw)
	// Only about one world in a thousand shows a replay that begins before a removed marker. If its
	// mutant survives a change of the simulator, -more finds another.
	if *one == 0 {
		runAll(t, []Options{draw(2326)})
	}
}

// The cleaner runs while the markers that it sees are not synced.
func TestCompactionDoesNotRelyOnUnsyncedMarkers(t *testing.T) {
	scenario(t, 40, func(seed uint64) Options {
		o := powerLossOptions(seed).WithOnlyFaults(FaultDelayedSync, FaultDelayedSync, FaultPowerLossAll)
		o.Brokers, o.Topics = 1, []TopicOptions{{Partitions: 1, Replicas: 1, MinInsync: 1, Compact: true}}
		o.PowerLossAfterTxn, o.DeleteRetention, o.SegmentBytes = 0, time.Millisecond, 400
		return o
	})
}

// A transaction's outcome is kept until the followers have synced its marker too.
func TestTxnOutcomeIsKeptUntilFollowersSyncMarker(t *testing.T) {
	scenario(t, 20, func(seed uint64) Options {
		o := RandomOptions(seed).WithOnlyFaults(FaultOnlyLeaderSyncs)
		o.TxnProducers, o.Producers, o.Consumers, o.FaultEvery = 3, 0, 0, 2*time.Second
		return o
	})
}

// A new replica has synced the old records and markers before it joins the ISR.
func TestReassignmentKeepsSyncedRecords(t *testing.T) {
	scenario(t, 20, func(seed uint64) Options {
		o := RandomOptions(seed).WithOnlyFaults(FaultReassign, FaultReassign, FaultPowerLossAll, FaultDelayedSync)
		o.TxnProducers, o.Producers, o.Consumers = 2, 0, 0
		o.Topics = []TopicOptions{{Partitions: 2, Replicas: 1, MinInsync: 1}}
		return o
	})
}

// longOutageOptions returns worlds with one compacted partition. They have five brokers, so that
// the quorum survives the loss of two replicas.
func longOutageOptions(seed uint64, faults ...Fault) Options {
	o := RandomOptions(seed).WithOnlyFaults(faults...)
	o.Brokers, o.Topics = 5, []TopicOptions{{Partitions: 1, Replicas: 3, MinInsync: 1, Compact: true}}
	o.DeleteRetention, o.SegmentBytes, o.RaftLag = time.Millisecond, 1024, 0
	o.AcksAll = true // they notice a new leader
	o.Producers, o.Consumers, o.TxnProducers, o.ProduceInterval = 1, 0, int(seed%3/2*2), 15*time.Millisecond
	return o
}

// A replica that has missed tombstones or markers ends up with the same key-value view, even if it
// catches up slowly and the leader changes meanwhile.
func TestReplicaThatMissedTombstonesConverges(t *testing.T) {
	sum := scenario(t, 30, func(seed uint64) Options {
		o := longOutageOptions(seed, FaultLongOutage, FaultLongOutage, FaultKillLeader)
		o.FetchBytes, o.FaultEvery = 256, 500*time.Millisecond
		return o
	})
	if sum.Rebuilds == 0 {
		t.Error("no replica was copied again")
	}
}

// The record of what compaction has removed from a log survives a restart, and is inherited by
// replicas that are rebuilt from that log. In every third world nothing expires, and only the
// leader epochs reveal a stale tail.
func TestMissedTombstonesAreDetectedAcrossLeaderChanges(t *testing.T) {
	scenario(t, 30, func(seed uint64) Options {
		o := longOutageOptions(seed, FaultStaleTailReturns)
		o.FaultPeriod, o.FaultEvery = 5500*time.Millisecond, time.Second
		if seed%3 == 0 {
			o.DeleteRetention = 24 * time.Hour
		}
		return o
	})
}

// A follower gets back the records that it had compacted away, if the records that superseded them
// are lost.
func TestCompactedFollowerRecoversAfterTruncation(t *testing.T) {
	scenario(t, 10, func(seed uint64) Options {
		o := longOutageOptions(seed, FaultOnlyFollowersSync)
		o.FaultPeriod, o.FaultEvery, o.DeleteRetention = 4*time.Second, 1500*time.Millisecond, 24*time.Hour
		return o
	})
}

// A planned leader change loses no record with acks=1, and writes continue after a crash of the
// leader, the successor or the proposing broker.
func TestHandoverLosesNoRecordWithAcks1(t *testing.T) {
	for _, f := range []Fault{FaultPlannedLeaderChange, FaultKillOldLeader, FaultKillSuccessor, FaultKillProposer} {
		t.Run(string(f), func(t *testing.T) {
			sum := scenario(t, 8, func(seed uint64) Options {
				o := RandomOptions(seed).WithOnlyFaults(f)
				o.Brokers, o.Producers, o.Consumers, o.ProduceInterval, o.LeaderAcks = 5, 2, 1, 4*time.Millisecond, true
				if f == FaultKillProposer { // the next handover would extend the hold
					o.FaultEvery, o.FaultPeriod = 2*time.Second, 10*time.Second
				}
				return o
			})
			t.Logf("%+v", sum.HandoverCounts)
			if sum.HandedOver == 0 || sum.HeldWrites == 0 || f == FaultKillProposer && sum.ExpiredHolds == 0 {
				t.Error("the scenario did not reach all of its cases")
			}
		})
	}
}
