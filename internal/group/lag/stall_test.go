package lag

import (
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Release 0.6.0 warns about a stopped group after two minutes, and does not measure the typical
// commit delay. Its warning must not resolve during an upgrade just because the group gets the
// threshold of a new group.
func TestStoppedGroupWithoutKnownCommitDelayIsUndecidedUntilStalled(t *testing.T) {
	const nowMs = 100 * 3_600_000
	for _, c := range []struct {
		gone, ran          time.Duration
		undecided, stalled bool
	}{
		{time.Minute, time.Hour, false, false},
		{5 * time.Minute, time.Hour, true, false},
		{11 * time.Minute, time.Hour, false, true},
		{5 * time.Minute, time.Minute, false, false}, // an experiment
	} {
		p := kctlmsg.GroupProgress{
			AtMs:     nowMs,
			Activity: kctlmsg.Activity{Joined: true, RanMs: c.ran.Milliseconds(), LastMs: nowMs - c.gone.Milliseconds()},
			Topics:   []kctlmsg.TopicProgress{{Lag: 100, TimeLagMs: c.gone.Milliseconds(), ArrivalMs: nowMs}},
		}
		if undecided, stalled := IsStallUndetermined(&p), IsStalled(&p, &p.Topics[0]); undecided != c.undecided || stalled != c.stalled {
			t.Errorf("gone for %s after %s: undecided %t, stalled %t", c.gone, c.ran, undecided, stalled)
		}
	}
}
