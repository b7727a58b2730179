package clusterview

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// stallsOf measures a group with one partition once for each character of minutes, a minute apart,
// and returns a "!" for each measurement at which it is stalled. The characters mean that the group
// has committed (c), has not committed (-), has no member (a), has nothing to read (q), has no
// partition leader (l), or has a new coordinator (n).
func stallsOf(minutes string) (stalls string) {
	ts := progressTracker{of: map[trackKey]*progressHistory{}}
	a, offset := kctlmsg.Activity{Joined: true, OnceLong: true}, int64(0)
	for i, event := range minutes {
		p := kctlmsg.GroupProgress{AtMs: int64(i+1) * 60_000, Members: oneIf(event != 'a')}
		switch event {
		case 'c':
			offset, a.MovedMs = offset+1, p.AtMs
		case 'n':
			clear(ts.of)
		}
		if p.Members > 0 {
			if strings.HasSuffix(minutes[:i], "a") {
				a.BackMs, a.PauseMs = p.AtMs, p.AtMs-a.LastMs
			}
			a.LastMs = p.AtMs
		}
		o := observation{offsets: offsetSum{1, offset}, positions: make([]Position, 1)}
		o.Subscribed, o.ArrivalMs, o.Unmeasured = p.Members > 0, p.AtMs, oneIf(event == 'l')
		if event != 'q' && event != 'l' {
			o.Lag, o.waiting = 1, map[int32]pendingOffset{0: {offset: offset, sinceMs: p.AtMs, ageMs: p.AtMs - a.MovedMs}}
		}
		p.Activity = a
		a.Habit = ts.observe(&p, []observation{o})
		stalls += string(" !"[oneIf(p.Topics[0].Stalled)])
	}
	return stalls
}

func TestGroupIsStalledWhenCommitIsMuchLaterThanUsual(t *testing.T) {
	for name, c := range map[string][2]string{
		"a busy consumer, twice": {
			"ccc-----cccccc---",
			"     !!!        !",
		},
		"unknown habits": {
			"c----------",
			"          !",
		},
		"a sink, through a restart": {
			"c----c----c-n--c----c--------",
			"                            !",
		},
		"a longer wait counts across a restart": {
			"c----c----c-----nc----------c",
			"                             ",
		},
		"a quiet night is no habit": {
			"cccqqqqqqqqqqqqc---",
			"                  !",
		},
		"members that return end nothing": {
			"cccaaaaaa-a-c",
			"     !!!!!!! ",
		},
		"nor does a new coordinator or leader": {
			"ccc---n-l-c",
			"     !!! ! ",
		},
	} {
		if got := stallsOf(c[0]); got != c[1] {
			t.Errorf("%s:\n     %q\ngot  %q\nwant %q", name, c[0], got, c[1])
		}
	}
}
