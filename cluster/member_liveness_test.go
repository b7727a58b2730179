package cluster

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A broker whose metadata differs stops only after a third broker has agreed with the controller.
func TestChecksumMismatchNeedsThirdBrokerToDecide(t *testing.T) {
	s := newLiveness(time.Time{})
	for i, step := range []struct {
		broker         metadata.BrokerID
		index          uint64
		same, outvoted bool
	}{
		{3, 9, true, false},
		{2, 10, false, false}, // the controller may have diverged at 10
		{3, 9, true, false},
		{2, 11, false, false},
		{3, 10, true, false},
		{2, 12, false, true}, // although broker 3 lags
		{2, 13, true, false},
		{2, 14, false, false},
	} {
		if _, got := s.recordChecksumMatch(step.broker, step.index, step.same); got != step.outvoted {
			t.Errorf("step %d: outvoted is %v", i, got)
		}
	}
}
