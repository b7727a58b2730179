package mirrorops

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// mirrorIn has the topics a, b and so on, in the given states.
func mirrorIn(states string) kctlmsg.Mirror {
	m := kctlmsg.Mirror{Name: "old", Waiting: []kctlmsg.MirrorNote{{Text: "group billing has members"}}}
	for i, state := range strings.Fields(states) {
		m.Topics = append(m.Topics, kctlmsg.MirrorTopic{Name: string(rune('a' + i)), State: state})
	}
	return m
}

func TestCutoverIsDoneOnlyWhenEveryTopicIsWritable(t *testing.T) {
	for _, tt := range []struct {
		name, changed string
		seen          string // statuses, a second apart
		want          string // the outcome at the last one
	}{
		{"one after the other", "a b", "STOPPING STOPPING, STOPPED STOPPING, STOPPED STOPPED", "true <nil>"},
		{"a stale broker", "a", "MIRRORING, MIRRORING, STOPPING, MIRRORING, STOPPED", "true <nil>"},
		{"a topic has joined", "a", "STOPPED STOPPING, STOPPED STOPPED", "true <nil>"},
		{"a repeated failover", "", "STOPPING, STOPPED", "true <nil>"},
		{"given up", "a", "STOPPING, MIRRORING, MIRRORING, MIRRORING", "mirroring continues\n  group billing has members"},
		{"failed", "a b", "STOPPING FAILED, STOPPING FAILED, STOPPING FAILED", "mirroring of b has failed"},
		{"a topic is gone", "a b", "STOPPED, STOPPED, STOPPED", "was not completed"},
	} {
		e, got := endWatch{topics: strings.Fields(tt.changed)}, "false <nil>"
		for i, states := range strings.Split(tt.seen, ",") {
			if got != "false <nil>" {
				t.Errorf("%s: %s before status %d", tt.name, got, i)
			}
			got = fmt.Sprint(e.update(mirrorIn(states), time.Unix(int64(i), 0)))
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestHiddenTopicsAreNotAssumedWritableOrAbandoned(t *testing.T) {
	for _, tt := range []struct {
		failover    bool
		state, want string
	}{
		{false, kctlmsg.MirrorStateStopped, "result is unknown"},
		{true, kctlmsg.MirrorStateStopping, "false <nil>"},
		{true, kctlmsg.MirrorStateStopped, "true <nil>"},
	} {
		e := endWatch{failover: tt.failover, topics: []string{"a"}}
		m := kctlmsg.Mirror{Topics: []kctlmsg.MirrorTopic{{Name: kctlmsg.HiddenName, State: tt.state}}}
		if got := fmt.Sprint(e.update(m, time.Unix(0, 0))); !strings.Contains(got, tt.want) {
			t.Errorf("%+v: %s", tt, got)
		}
	}
}

func TestUnknownLagIsNotCaughtUp(t *testing.T) {
	for _, tt := range []struct {
		lag         int64
		sourceError string
		want        bool
	}{{0, "", true}, {10, "", true}, {11, "", false}, {-1, "", false}, {0, "connection refused", false}} {
		m := mirrorIn(kctlmsg.MirrorStateMirroring)
		m.LagRecords, m.SourceError = tt.lag, tt.sourceError
		if got, err := CaughtUp(m, 10, 0); got != tt.want || err != nil {
			t.Errorf("%+v: %v, %v", tt, got, err)
		}
	}
}

func TestNotesReportProblemsThatTheLagDoesNotShow(t *testing.T) {
	m := kctlmsg.Mirror{Name: "old", SourceError: "connection refused", PolledMs: 5000, Topics: []kctlmsg.MirrorTopic{{
		Name: "a", PartitionCount: 3, LateRecords: 2, Partitions: []kctlmsg.MirrorPartition{{Partition: 1, Missed: 7}},
		Pending: []kctlmsg.MirrorPendingDeletion{
			{Partition: 0, Start: 9, DueAtMs: 9_000_000},
			{Partition: 2, Start: 9, DueAtMs: 60_000},
			{Setting: "retention.ms", Value: "1", DueAtMs: 7_200_000},
		},
	}}}
	var got []string
	for _, n := range StatusNotes(m, time.Unix(0, 0)) {
		got = append(got, n.Kind+": "+n.Text)
	}
	const want = `source: the source last responded 5s ago: connection refused
missed: a-1: the source deleted 7 offsets that had not been copied
late-writes: a has received new writes (2 offsets) on the source since the cutover; they are not copied
pending: a: the source's retention.ms=1 will be applied to this cluster in 2h
pending: a: the source has deleted old records in 2 of 3 partitions; the mirror will delete them too in 60s`
	if strings.Join(got, "\n") != want {
		t.Errorf("%s\nwant\n%s", strings.Join(got, "\n"), want)
	}
}

func TestNotesDistinguishAnAbandonedCutoverFromARunningOne(t *testing.T) {
	m := kctlmsg.Mirror{State: kctlmsg.MirrorStateMirroring, Waiting: []kctlmsg.MirrorNote{{Text: "g has members"}}}
	for state, want := range map[string]string{
		kctlmsg.MirrorStateStopping: "g has members", kctlmsg.MirrorStateMirroring: "the last cutover did not complete: g has members",
	} {
		m.Topics = []kctlmsg.MirrorTopic{{Name: "t", State: state}}
		if got := StatusNotes(m, time.Unix(0, 0)); len(got) != 1 || got[0].Text != want {
			t.Errorf("%s: %+v", state, got)
		}
	}
}
