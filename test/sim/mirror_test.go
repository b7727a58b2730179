package sim

import (
	"testing"
	"time"
)

// mirrorOptions returns worlds with one mirror partition, in which a few faults happen often.
func mirrorOptions(seed uint64, source MirrorSourceOptions, faults ...Fault) Options {
	o := RandomOptions(seed).WithOnlyFaults(faults...)
	o.Topics[0].Partitions, o.FaultPeriod, o.FaultEvery = 1, 3*time.Second, 250*time.Millisecond
	o.Producers, o.Consumers, o.Source = 0, 0, &source
	return o
}

// After a cutover or a failover, no transaction is open, local producers lose nothing, and a power
// loss right after the end undoes nothing.
func TestMirrorEndsCleanlyAfterCutoverOrFailover(t *testing.T) {
	scenario(t, 20, func(seed uint64) Options {
		source := MirrorSourceOptions{Transactions: true, Failover: seed%2 == 0}
		return mirrorOptions(seed, source, FaultKillLeader, FaultIsolate, FaultPowerLoss, FaultDelayedSync)
	})
}

// Leaders get the same offsets with other batch boundaries, or not at all, and the replicas still
// end up with the same bytes.
func TestMirrorReplicasMatchDespiteRebatching(t *testing.T) {
	scenario(t, 20, func(seed uint64) Options {
		return mirrorOptions(seed, MirrorSourceOptions{Rebatch: true, FollowStart: seed%2 == 0},
			FaultKillLeader, FaultIsolate, FaultSlowLink, FaultSourceTrim)
	})
}

// When the source loses records, the mirror fails and keeps them. After the rewind, all replicas
// follow the source again, including those that were down.
func TestMirrorRewindsAfterSourceTruncation(t *testing.T) {
	sum := scenario(t, 20, func(seed uint64) Options {
		return mirrorOptions(seed, MirrorSourceOptions{Transactions: true},
			FaultSourceTruncate, FaultSourceTruncate, FaultLongOutage, FaultKillLeader)
	})
	if sum.Rewinds == 0 {
		t.Error("no copy was rewound")
	}
}

// A mirror that has missed tombstones or markers starts again from the beginning.
func TestMirrorRestartsAfterMissingTombstones(t *testing.T) {
	sum := scenario(t, 10, func(seed uint64) Options {
		o := mirrorOptions(seed, MirrorSourceOptions{Transactions: seed%2 == 0}, FaultSourceOutage, FaultLongOutage, FaultKillLeader)
		o.Topics[0].Compact, o.DeleteRetention, o.SegmentBytes, o.FaultEvery = true, time.Millisecond, 1024, time.Second/2
		return o
	})
	if sum.Rewinds == 0 {
		t.Error("no copy began anew")
	}
}
