package control

import (
	"testing"
	"time"
)

func TestOnlyASourceThatStaysSlowIsPolledLessOften(t *testing.T) {
	var pace pollPace
	for i, poll := range []struct{ took, pause time.Duration }{{1, 0}, {1, 4}, {25, 4}, {1, 4}, {20, 4}, {25, 80}, {1, 4}} {
		if got := pace.pauseAfter(poll.took * time.Second); got != poll.pause*time.Second {
			t.Errorf("poll %d is followed by a pause of %s", i, got)
		}
	}
}
