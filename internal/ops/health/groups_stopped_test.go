package health

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// stoppedFor returns a group that ran for an hour and stopped d ago, while records still arrive in
// its topic.
func stoppedFor(d time.Duration) kctlmsg.GroupProgress {
	return kctlmsg.GroupProgress{
		Group: "g", AtMs: ago(0), Topics: []topic{{Topic: "t", Lag: 9, TimeLagMs: d.Milliseconds(), ArrivalMs: ago(0)}},
		Activity: kctlmsg.Activity{FirstMs: ago(d + time.Hour), LastMs: ago(d), RanMs: 3_600_000, Joined: true, Habit: busy},
	}
}

func TestStoppedGroupWarnsOnlyIfConsumersAreOverdue(t *testing.T) {
	type progress = kctlmsg.GroupProgress
	const m, h = time.Minute, time.Hour
	same := func(*progress) {}
	nightly := func(p *progress) { p.Activity.PauseMs = 23 * h.Milliseconds() }
	alone := func(p *progress) { p.Activity.Joined, p.Activity.Habit.WaitMs = false, 180_000 }
	for name, c := range map[string]struct {
		gone   time.Duration
		change func(*progress)
		want   Severity
	}{
		"dead":                   {3 * m, same, Warning},
		"dead for days":          {150 * h, same, Warning},
		"restarting":             {m / 2, same, ""},
		"crashing at each start": {m / 2, func(p *progress) { p.Topics[0].Waiting.SinceMs, p.Activity.BackMs = ago(4*m), ago(m) }, Warning},
		"deploying":              {2 * m, same, Info},
		"back":                   {h, func(p *progress) { p.Members = 1 }, ""},
		"under a new id":         {h, func(p *progress) { p.Replaced = true }, ""},
		"an experiment":          {h, func(p *progress) { p.Activity.RanMs = 300_000 }, Info},
		"a job with short runs":  {h, func(p *progress) { p.Activity.RanMs, p.Activity.Returns = 15_000, 3 }, Warning},
		"unknown habits":         {9 * m, func(p *progress) { p.Activity.Habit.Rounds = 0 }, Info},
		"a long test":            {h, func(p *progress) { p.Topics[0].ArrivalMs = ago(h - m/2) }, Info},
		"a job":                  {24 * h, nightly, Info},
		"only looked at": {h, func(p *progress) {
			p.Activity.PauseMs, p.Activity.RanMs, p.Activity.OnceLong = 8*h.Milliseconds(), 2000, true
			p.Topics[0].Waiting.SinceMs, p.Activity.BackMs = ago(9*h), ago(h)
		}, Warning},
		"gone from one topic":  {h, func(p *progress) { p.Members, p.Topics[0].Arrived = 1, 5 }, Info},
		"an overdue job":       {47 * h, nightly, Warning},
		"no new records":       {h, func(p *progress) { p.Topics[0].ArrivalMs = ago(2 * h) }, ""},
		"a record just now":    {h, func(p *progress) { p.Topics[0].TimeLagMs = 5000 }, ""},
		"no timestamps":        {h, func(p *progress) { p.Topics[0].TimeLagMs, p.Topics[0].Waiting.SinceMs = 0, ago(3*m) }, Warning},
		"between checkpoints":  {5 * m, alone, ""},
		"dead without members": {7 * m, alone, Warning},
		"reset by a tool":      {h, func(p *progress) { p.Activity.Joined, p.Activity.RanMs = false, 0 }, ""},
	} {
		p := stoppedFor(c.gone)
		c.change(&p)
		var got Severity
		for _, f := range groupsWithDiagnosis(groupStoppedID)(&Snapshot{Groups: []progress{p}}) {
			got = f.Severity
			if strings.Contains(f.Fix, "delete") {
				t.Errorf("%s: the fix is %s", name, f.Fix)
			}
		}
		if got != c.want || GroupHasFinding(p) != (got != "") {
			t.Errorf("%s: %q, want %q; %+v", name, got, c.want, DiagnoseGroup(p))
		}
	}
}

func TestPastRecordLossDoesNotHideOtherGroupProblems(t *testing.T) {
	s := &Snapshot{Groups: []kctlmsg.GroupProgress{progressOf(with(lagging(1, 9), func(t *topic) { t.Missed.Records = 5 }))}}
	lost, problems := groupsWithDiagnosis(groupLostID)(s), groupProblems(s)
	if len(lost) != 1 || len(problems) != 1 || !strings.HasPrefix(problems[0].Evidence, "The group consumes") {
		t.Errorf("%+v and %+v", lost, problems)
	}
}

func TestAdviceForEmptyGroupDoesNotMentionMembers(t *testing.T) {
	for _, joined := range []bool{true, false} {
		p := stoppedFor(time.Second)
		p.Activity.Joined, p.Topics[0] = joined, lagging(1, 9)
		if s := DiagnoseGroup(p)[0]; strings.Contains(s.Advice, "members") || joined && s.Reason != ReasonNoMembers {
			t.Errorf("after a skip: %+v", s)
		}
	}
}

func TestFindingOfUnmeasuredGroupIsNotResolved(t *testing.T) {
	s := healthySnapshot()
	s.Taken, s.UnsureGroups = testNow, []string{"g"}
	for group, want := range map[string]bool{"g": false, "other": true} {
		if got := RunAllChecks(s).WasChecked(Finding{ID: groupStoppedID, Group: group}); got != want {
			t.Errorf("%s is checked: %t", group, got)
		}
	}
}

func expiringTomorrow() kctlmsg.GroupProgress {
	p := stoppedFor(6 * 24 * time.Hour)
	p.Topics[0].ArrivalMs, p.Topics[0].ExpiresAtMs = 0, ago(-24*time.Hour)
	return p
}

func TestOffsetExpiryOfShortLivedGroupIsNotAWarning(t *testing.T) {
	type progress = kctlmsg.GroupProgress
	const hour = 3_600_000
	for name, c := range map[string]struct {
		change func(*progress)
		want   Severity
	}{
		"a service":                   {func(*progress) {}, Warning},
		"an experiment":               {func(p *progress) { p.Activity.RanMs = 300_000 }, Info},
		"under a new id":              {func(p *progress) { p.Replaced = true }, Info},
		"a job due in time":           {func(p *progress) { p.Activity.PauseMs = 150 * hour }, Info},
		"a late job, with a day left": {func(p *progress) { p.Activity.PauseMs = 100 * hour }, Warning},
		"a late job, with time left": {func(p *progress) {
			p.Activity.PauseMs, p.Topics[0].ExpiresAtMs = 100*hour, ago(-48*time.Hour)
		}, Info},
		"a monthly job": {func(p *progress) { p.Activity.PauseMs = 720 * hour }, Warning},
	} {
		p := expiringTomorrow()
		c.change(&p)
		if got := groupsWithDiagnosis(offsetsExpiringID)(&Snapshot{Groups: []progress{p}}); len(got) != 1 || got[0].Severity != c.want {
			t.Errorf("%s: %+v, want %s", name, got, c.want)
		}
	}
}
