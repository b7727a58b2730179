package sim

import (
	"testing"
	"time"
)

// If a transaction's marker was trimmed before it was mirrored, neither a later marker nor the end
// of the mirror may decide that transaction.
func TestMirrorDoesNotGuessOutcomeOfTrimmedMarker(t *testing.T) {
	sum := scenario(t, 10, func(seed uint64) Options {
		return mirrorOptions(seed, MirrorSourceOptions{Transactions: true}, FaultSourceTrim, FaultSourceTrim, FaultIsolate, FaultKillLeader)
	})
	if sum.Rewinds == 0 {
		t.Error("no copy has failed")
	}
}

// While the source keeps its tombstones and markers, compaction gaps do not fail the mirror,
// whatever both cleaners remove during a key comparison.
func TestMirrorToleratesCompactionGapsInSource(t *testing.T) {
	sum := scenario(t, 10, func(seed uint64) Options {
		o := mirrorOptions(seed, MirrorSourceOptions{Transactions: seed%2 == 0}, FaultLongOutage, FaultIsolate, FaultKillLeader)
		o.Topics[0].Compact, o.DeleteRetention, o.SegmentBytes, o.FetchBytes = true, time.Millisecond, 512, 300
		return o
	})
	if sum.KeyComparisons == 0 {
		t.Error("no keys were compared")
	}
}
