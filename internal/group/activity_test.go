package group

import (
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestActivityDistinguishesServicesFromPeriodicJobs(t *testing.T) {
	const m, h = time.Minute, time.Hour
	for name, c := range map[string]struct {
		spans     []time.Duration // alternately with and without members
		ran, idle time.Duration
	}{
		"a service":                  {[]time.Duration{h}, h, 0},
		"a deployment that fails":    {[]time.Duration{h, 2 * m, m}, 59 * m, 0},
		"a dead service, looked at":  {[]time.Duration{11 * m, 5 * m, m}, 7 * m, 0},
		"an experiment, repeated":    {[]time.Duration{4 * m, 5 * m, 4 * m, 5 * m, 4 * m}, 4 * m, 5 * m},
		"a job with short pauses":    {[]time.Duration{20 * m, 8 * m, 20 * m, 8 * m, 20 * m}, 20 * m, 8 * m},
		"a job on weekdays":          {[]time.Duration{h, 71 * h, h, 23 * h, h}, h, 71 * h},
		"a job after a long start":   {[]time.Duration{300 * h, 23 * h, h, 23 * h, h}, h, 23 * h},
		"a service after a dead day": {[]time.Duration{h, 24 * h, 12 * h}, 12 * h, 0},
	} {
		a, now := activityTracker{}, int64(1)
		for i, span := range c.spans {
			a.observe(now, i%2 == 0)
			now += span.Milliseconds()
			a.observe(now, i%2 == 0)
		}
		if stored := decodeActivity(appendActivity(nil, a.Activity)); stored.HasRunLong() != (c.spans[0] > 10*m) {
			t.Errorf("%s: ran long: %t", name, stored.HasRunLong())
		}
		if a.RanMs != c.ran.Milliseconds() || a.PauseMs != c.idle.Milliseconds() || a.LastMs != now {
			t.Errorf("%s: %+v, want a run of %v and a pause of %v", name, a, c.ran, c.idle)
		}
	}
}

func TestActivityEncodingExtendsTheOlderFormat(t *testing.T) {
	g, habit := newCompactedGroup(t), kctlmsg.TypicalCommitDelay{WaitMs: 300_000, Rounds: 2}
	g.Decide(g.now, 1, nonMemberCommit(OffsetToCommit{}))
	g.SetTypicalCommitDelay(habit)
	g.do(nonMemberCommit(OffsetToCommit{Offset: 5}))
	g.do(nonMemberCommit(OffsetToCommit{Offset: 5}))
	a := g.Activity()
	if a.Habit != habit || a.MovedMs != g.now.Wall-60_000 {
		t.Errorf("after a restart: %+v", a)
	}
	const releasedSize = 41
	want := kctlmsg.Activity{FirstMs: a.FirstMs, LastMs: a.LastMs, RanMs: a.RanMs}
	if got := decodeActivity(appendActivity(nil, a)[:releasedSize]); got != want {
		t.Errorf("the released part is %+v, want %+v", got, want)
	}
}

func TestCommitStoresTheCommitDelayThatItEnds(t *testing.T) {
	for open, want := range map[int64]int64{0: 1000, 50_000: 50_000, 600_000: 60_000} { // commits are a minute apart
		g := newCompactedGroup(t)
		g.Decide(g.now, 1, nonMemberCommit(OffsetToCommit{})) // the first instant is not stored
		g.do(nonMemberCommit(OffsetToCommit{Offset: 5}))
		g.SetTypicalCommitDelay(kctlmsg.TypicalCommitDelay{WaitMs: 1000, OpenMs: open})
		g.do(nonMemberCommit(OffsetToCommit{Offset: 6}))
		if got := g.Activity().Habit; got != (kctlmsg.TypicalCommitDelay{WaitMs: want}) {
			t.Errorf("after a wait of %d ms and a restart: %+v", open, got)
		}
	}
}

// compactedGroup is a group whose log keeps only the last record of each key.
type compactedGroup struct {
	*Group
	t   *testing.T
	now ClockReading
	log map[string][]byte
}

func newCompactedGroup(t *testing.T) *compactedGroup {
	return &compactedGroup{New("g", new(DefaultConfig())), t, ClockReading{Wall: 1}, map[string][]byte{}}
}

// do handles a request a minute later, and then reloads the group.
func (g *compactedGroup) do(r Request) {
	g.now.Wall += 60_000
	g.store(g.Decide(g.now, 1, r))
}

// store writes the records of a decision, and then loads the group again.
func (g *compactedGroup) store(d Decision) {
	for _, record := range d.Records {
		g.log[string(AppendKey(nil, record))] = AppendValue(nil, record)
	}
	g.Group = New("g", g.conf)
	for key, value := range g.log {
		record, err := DecodeRecord([]byte(key), value)
		if err != nil {
			g.t.Fatal(err)
		}
		if !record.Tombstone() { // compaction has removed the key
			g.Apply(record)
		}
	}
	g.ResumeAsCoordinator(g.now)
}

func nonMemberCommit(o OffsetToCommit) *CommitRequest {
	o.Topic, o.TopicID = "t", uuid.UUID{1}
	return &CommitRequest{Generation: -1, Retention: -1, Offsets: []OffsetToCommit{o}}
}

func TestOnlyConsumerCommitsCountAsActivity(t *testing.T) {
	reset := nonMemberCommit(OffsetToCommit{})
	reset.Reset = true
	for r, want := range map[*CommitRequest]bool{
		nonMemberCommit(OffsetToCommit{}): true, nonMemberCommit(OffsetToCommit{Mirrored: true}): false, reset: false,
	} {
		g := newCompactedGroup(t)
		g.Decide(g.now, 1, r) // the first instant is not stored
		for range 11 {
			g.do(r)
		}
		if g.Activity().HasRunLong() != want {
			t.Errorf("%+v gives %+v", r, g.Activity())
		}
	}
}

func TestLostRecordCountIsStoredUntilDismissed(t *testing.T) {
	g := newCompactedGroup(t)
	commit := func(o OffsetToCommit, lost int64) {
		t.Helper()
		g.do(nonMemberCommit(o))
		if got, _ := g.Offset("t", 0); got.Lost.Records != lost || g.HasMissedRecords() != (lost > 0) {
			t.Fatalf("after %+v the loss is %+v, want %d", o, got.Lost, lost)
		}
	}
	commit(OffsetToCommit{Offset: 10, LogStart: 10, OutOfRangeBelow: 1}, 0) // a new group
	commit(OffsetToCommit{Offset: 20, LogStart: 20, OutOfRangeBelow: 1}, 0) // read before the deletion
	commit(OffsetToCommit{Offset: 35, LogStart: 30, OutOfRangeBelow: 21}, 10)
	commit(OffsetToCommit{Offset: 40}, 10)
	commit(OffsetToCommit{Offset: 45, LogStart: 45, OutOfRangeBelow: 41}, 15)
	g.do(&DismissLossesRequest{ThroughMs: g.now.Wall})
	if o, _ := g.Offset("t", 0); g.HasMissedRecords() || o.Offset != 45 {
		t.Fatalf("after the dismissal: %+v, %+v", o, g.Activity())
	}
	commit(OffsetToCommit{Offset: 50, LogStart: 48, OutOfRangeBelow: 46}, 3)

	g.Decide(g.now, 1, nonMemberCommit(OffsetToCommit{Offset: 60}))
	d := g.Decide(g.now, 2, &DismissLossesRequest{ThroughMs: g.now.Wall})
	if len(d.Records) > 0 || !errors.Is(d.Replies[0].Err, ErrDismissBlockedByCommit) {
		t.Errorf("a dismissal overwrites a commit in flight: %+v", d)
	}
}
