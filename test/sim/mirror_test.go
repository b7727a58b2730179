package sim

import (
	"testing"
	"time"
)

// mirrorOptions makes worlds of one copied partition in which a few faults happen often.
func mirrorOptions(seed uint64, source SourceOptions, faults ...Fault) Options {
	o := RandomOptions(seed).WithOnlyFaults(faults...)
	o.Topics[0].Partitions, o.FaultPeriod, o.FaultEvery = 1, 3*time.Second, 250*time.Millisecond
	o.Producers, o.Consumers, o.Source = 0, 0, &source
	return o
}

// TestMirrorEndsCleanlyAfterCutoverOrFailover: after a cut-over or a failover no transaction is open, local producers lose
// nothing, and a power cut right after the end takes nothing back.
func TestMirrorEndsCleanlyAfterCutoverOrFailover(t *testing.T) {
	scenario(t, 20, func(seed uint64) Options {
		source := SourceOptions{Transactions: true, Failover: seed%2 == 0}
		return mirrorOptions(seed, source, KillLeader, Isolate, PowerLoss, DelayedSync)
	})
}

// TestMirrorReplicasMatchDespiteRebatching: leaders get the same offsets in other batches, or not at all, and the
// replicas still end with the same bytes.
func TestMirrorReplicasMatchDespiteRebatching(t *testing.T) {
	scenario(t, 20, func(seed uint64) Options {
		return mirrorOptions(seed, SourceOptions{Rebatch: true, FollowStart: seed%2 == 0}, KillLeader, Isolate, SlowLink, SourceTrim)
	})
}

// TestMirrorRewindsAfterSourceTruncation: the copy fails and keeps them. After the rewind all replicas follow the
// source again, also those that were away.
func TestMirrorRewindsAfterSourceTruncation(t *testing.T) {
	sum := scenario(t, 20, func(seed uint64) Options {
		return mirrorOptions(seed, SourceOptions{Transactions: true}, SourceTruncate, SourceTruncate, LongOutage, KillLeader)
	})
	if sum.Rewinds == 0 {
		t.Error("no copy was rewound")
	}
}

// TestMirrorRestartsAfterMissingTombstones: a copy that has missed tombstones or markers begins anew.
func TestMirrorRestartsAfterMissingTombstones(t *testing.T) {
	sum := scenario(t, 10, func(seed uint64) Options {
		o := mirrorOptions(seed, SourceOptions{Transactions: seed%2 == 0}, SourceOutage, LongOutage, KillLeader)
		o.Topics[0].Compact, o.DeleteRetention, o.SegmentBytes, o.FaultEvery = true, time.Millisecond, 1024, time.Second/2
		return o
	})
	if sum.Rewinds == 0 {
		t.Error("no copy began anew")
	}
}
