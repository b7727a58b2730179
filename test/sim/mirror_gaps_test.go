package sim

import (
	"testing"
	"time"
)

// TestMirrorDoesNotGuessOutcomeOfTrimmedMarker: no later marker, and not the end of the copy, decides a transaction whose
// own marker was trimmed before it was copied.
func TestMirrorDoesNotGuessOutcomeOfTrimmedMarker(t *testing.T) {
	sum := scenario(t, 10, func(seed uint64) Options {
		return mirrorOptions(seed, SourceOptions{Transactions: true}, SourceTrim, SourceTrim, Isolate, KillLeader)
	})
	if sum.Rewinds == 0 {
		t.Error("no copy has failed")
	}
}

// TestMirrorToleratesCompactionGapsInSource: while the source keeps its tombstones and markers, the gaps
// fail nothing, whatever both cleaners remove during a comparison of the keys.
func TestMirrorToleratesCompactionGapsInSource(t *testing.T) {
	sum := scenario(t, 10, func(seed uint64) Options {
		o := mirrorOptions(seed, SourceOptions{Transactions: seed%2 == 0}, LongOutage, Isolate, KillLeader)
		o.Topics[0].Compact, o.DeleteRetention, o.SegmentBytes, o.FetchBytes = true, time.Millisecond, 512, 300
		return o
	})
	if sum.KeyComparisons == 0 {
		t.Error("no keys were compared")
	}
}
