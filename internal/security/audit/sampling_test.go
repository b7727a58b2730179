package audit

import (
	"io"
	"testing"
	"time"
)

func TestOffsetCommitSamplingDoesNotHideResets(t *testing.T) {
	now := time.Unix(1e9, 0)
	l := New(io.Discard, nil, func() time.Time { return now })
	commit := func(group string, conn uint64, outcome Outcome) bool {
		return l.ShouldSample(Event{Request: "OffsetCommit", Resource: group, Outcome: outcome, Call: CallID{Conn: conn}})
	}
	lines := map[string]int{}
	for i := range uint64(3600) {
		now = now.Add(time.Second)
		for group, conn := range map[string]uint64{"steady": 1, "reconnecting": 10 + i} {
			if commit(group, conn, OutcomeDone) {
				lines[group]++
			}
		}
		commit("steady", 2, OutcomeFailed)
	}
	if lines["steady"] != 8 || lines["reconnecting"] != 79 {
		t.Errorf("lines in an hour: %v", lines)
	}
	for i := range 3 {
		if !commit("steady", 2, OutcomeDone) {
			t.Errorf("reset %d has no line", i+1)
		}
	}
}

func TestLogFirstIsNotSuppressedAsRecurring(t *testing.T) {
	lines := recordLines(t, func(l *Logger) {
		for i, log := range []func(Event){l.LogAndSuppressRepeats, l.LogUnlessRecent, l.LogAndSuppressRepeats, l.LogUnlessRecent} {
			log(Event{Kind: KindChange, Allowed: true, Call: CallID{1, int64(i)}})
		}
	})
	if len(lines) != 2 {
		t.Errorf("got %v", lines)
	}
}
