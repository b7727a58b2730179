package sim

import (
	"flag"
	"testing"
	"time"
)

var slowPartitions = flag.Int("slow-partitions", 50, "how many partitions TestSlowPartitionsSurvivePowerLoss has")

// Records that only the journal has synced survive, and a replay restores nothing that a truncation
// or compaction has removed.
func TestJournalSurvivesPowerLoss(t *testing.T) {
	sum := scenario(t, 40, func(seed uint64) Options {
		o := RandomOptions(seed).WithOnlyFaults(FaultPowerLossAll, FaultPowerLoss, FaultKillLeader, FaultIsolate, FaultFailedSync, FaultReassign)
		o.Journal, o.Topics[0].Fsync = true, seed%2 == 0
		if seed%4 < 2 {
			o = o.WithCompaction()
		}
		return o
	})
	if sum.JournalReplays == 0 {
		t.Error("no journal was replayed")
	}
}

// Many partitions share the journals of one broker or of three, with each durability setting.
func TestSlowPartitionsSurvivePowerLoss(t *testing.T) {
	sum := scenario(t, 4, func(seed uint64) Options {
		o := RandomOptions(seed).WithOnlyFaults(FaultPowerLossAll, FaultPowerLoss)
		o.Journal, o.AcksAll, o.Producers, o.Consumers, o.ProduceInterval = true, true, 10, 0, 5*time.Millisecond
		o.FaultPeriod, o.FaultEvery = 3*time.Second, time.Second
		o.Topics[0] = TopicOptions{Partitions: *slowPartitions, Replicas: 3, MinInsync: 2, Fsync: seed%2 == 0}
		if seed%4 < 2 {
			o.Brokers, o.Topics[0].Replicas, o.Topics[0].MinInsync = 1, 1, 1
		}
		return o
	})
	if sum.JournalReplays == 0 || sum.Acked == 0 {
		t.Errorf("%d journals were replayed, %d records acknowledged", sum.JournalReplays, sum.Acked)
	}
}
