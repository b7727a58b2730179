package broker

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/errorstats"
)

// A code that is missing from the classification table makes `cluster health` fail, so none may be
// left out by mistake.
func TestOnlyListedCodesCountAsClusterFailures(t *testing.T) {
	want := []int16{
		codeUnknown, codeLeaderNotAvailable, codeRequestTimedOut, codeLoading, codeNoCoordinator, codeNotEnoughReplicas,
		codeShrunkAfterAppend, codeNotController, codeStorage, codeOffsetNotAvailable,
	}
	for _, row := range errorTable {
		if name := errorName(row.code); errorstats.ClassOf("", name).IsClusterFault() != slices.Contains(want, row.code) {
			t.Errorf("%s has the class %v", name, errorstats.ClassOf("", name))
		}
	}
}
