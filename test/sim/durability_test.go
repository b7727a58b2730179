package sim

import (
	"testing"
	"time"
)

// Brokers restart with other defaults for karst.durability, and topics change theirs. A broker that
// has lost unsynced records must not be elected in place of one that has them.
func TestMixedDurabilityDefaultsLoseNoSyncedRecord(t *testing.T) {
	runBiased(t, max(100, *seeds), func(o Options) Options {
		o = o.WithOnlyFaults(FaultPowerLoss, FaultPowerLoss, FaultKill, FaultKillLeader, FaultKillAll)
		o.Topics = []TopicOptions{{Partitions: 3, Replicas: 2, MinInsync: 2}}
		o.MixedDurability, o.AcksAll, o.FaultPeriod = true, true, 8*time.Second
		return o
	})
}
