package control

import (
	"testing"
	"time"
)

func TestPollsAreThrottledOnlyIfSourceStaysSlow(t *testing.T) {
	var throttle pollThrottle
	for i, poll := range []struct{ took, delay time.Duration }{{1, 0}, {1, 4}, {25, 4}, {1, 4}, {20, 4}, {25, 80}, {1, 4}} {
		if got := throttle.delayAfter(poll.took * time.Second); got != poll.delay*time.Second {
			t.Errorf("poll %d is followed by a pause of %s", i, got)
		}
	}
}
