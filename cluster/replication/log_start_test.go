package replication

import (
	"errors"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// fakeStartInspector is a log with batches of ten records, of which retention keeps those from a
// given offset on.
type fakeStartInspector struct {
	keptFrom int64
	err      error
}

func (f fakeStartInspector) RetentionKeepsAny(_, to, _ int64) (bool, error) {
	return to > f.keptFrom, f.err
}
func (fakeStartInspector) IsInsideBatch(offset int64) bool { return offset%10 != 0 }

func TestLeaderChecksFollowerLogStart(t *testing.T) {
	const agreed, oldRecordsMissingOnLeader = 50, 0
	empty := FetchRequest{LastEpoch: -1}
	for name, c := range map[string]struct {
		start    int64
		q        FetchRequest
		eligible bool
		log      LogState
		front    fakeStartInspector
		want     LogStartDecision
	}{
		"it has heard of a trim": {start: agreed, want: LogStartDecision{AdoptOffset: 50}},
		"of a trim of all":       {start: agreed, q: empty, eligible: true, want: LogStartDecision{AdoptOffset: 50}},
		"of another history's":   {start: agreed, q: empty, want: LogStartDecision{MustRebuild: true}},
		"of offsets in new use":  {start: 51, q: empty, eligible: true, want: LogStartDecision{MustRebuild: true}},
		"it was emptied":         {start: oldRecordsMissingOnLeader, eligible: true, want: LogStartDecision{MustRebuild: true}},
		"the records expired":    {start: oldRecordsMissingOnLeader, front: fakeStartInspector{keptFrom: 50}},
		"they cannot be read":    {start: oldRecordsMissingOnLeader, front: fakeStartInspector{err: errors.New("damaged")}},
		"retention is unknown":   {start: oldRecordsMissingOnLeader, log: LogState{RetentionUnknown: true}, want: LogStartDecision{Wait: true}},
		"it is tiered":           {start: oldRecordsMissingOnLeader, log: LogState{Archive: ArchivedRange{Tiered: true}}},
	} {
		got := CheckFollowerLogStart(FollowerFetchState{LogStart: 50, AgreedStart: c.start}, c.q, c.eligible, 50, c.log, c.front)
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestLeaderAdoptsLogStartInsideBatch(t *testing.T) {
	if got := CheckFollowerLogStart(
		FollowerFetchState{LogStart: 55}, FetchRequest{}, true, 50, LogState{}, fakeStartInspector{},
	); got != (LogStartDecision{AdoptOffset: 55}) {
		t.Errorf("%+v", got)
	}
}

func TestFollowerChecksLeaderLogStart(t *testing.T) {
	type input struct {
		Follower
		a   FetchResponse
		log LogState
	}
	both := []metadata.BrokerID{1, 2}
	inSync := PartitionView{LeaderEpoch: 2, Replicas: both, ISR: both, MinInsync: 1}
	away := func(x *input) { x.Update(PartitionView{}); x.Update(inSync) }
	emptied := func(x *input) { x.a.LogStart, x.log.Start = 0, 50 }
	for name, c := range map[string]struct {
		change         func(*input)
		want           ActionKind
		agreed         int64
		kept, reported bool
	}{
		"an emptied leader": {change: func(*input) {}, want: ActionTakeOverLeadership},
		"an agreed start":   {change: func(x *input) { x.a.AgreedStart = 50 }, agreed: 50},
		"expired records":   {change: func(x *input) { x.o.StartInspector = fakeStartInspector{keptFrom: 50} }, agreed: 50},
		"unreadable records": {
			change: func(x *input) { x.o.StartInspector = fakeStartInspector{50, errors.New("bad")} },
			want:   ActionTakeOverLeadership,
		},
		"inside a batch":     {change: func(x *input) { x.a.LogStart = 55 }, agreed: 55},
		"an accepted leader": {change: func(x *input) { x.phase = PhaseFollowing }, agreed: 50},
		"before a restart":   {change: func(x *input) { x.log.LastEpoch = 2 }, agreed: 50},
		"unknown retention":  {change: func(x *input) { x.log.RetentionUnknown = true }, want: ActionRetryFetch},
		"it was away":        {change: away, kept: true, reported: true},
		"a mirror was away":  {change: func(x *input) { x.Update(PartitionView{OftenTrimmed: true}) }, kept: true},
		"it was overtaken": {
			change: func(x *input) { away(x); x.a.Failure, x.a.LogStart = FetchFailureOutOfRange, 200 },
			want:   ActionTruncateFully, kept: true, reported: true,
		},
		"in the ELR": {
			change: func(x *input) { x.Update(PartitionView{ELR: both}) }, want: ActionTakeOverLeadership,
		},
		"a new copy of a trimmed batch": {
			change: func(x *input) {
				x.log, x.a.FirstEnd = LogState{Start: 50, End: 50, HighWatermark: 50, LastEpoch: -1}, 100
			},
			agreed: 50,
		},
		"both were emptied":       {change: func(x *input) { x.log.Start = 50 }},
		"the leader sees no lack": {change: emptied},
		"the leader sees one":     {change: func(x *input) { x.phase, x.a.MustRebuild = PhaseFollowing, true }, want: ActionStopAndRebuild},
	} {
		x := input{
			NewFollower(FollowerOptions{Self: 2, StartInspector: fakeStartInspector{}}, inSync),
			FetchResponse{LogStart: 50, HighWatermark: 100},
			LogState{End: 100, HighWatermark: 100, LastEpoch: 1},
		}
		c.change(&x)
		x.a.Request = x.NextFetch(x.log)
		got := x.HandleResponse(x.a, x.log, nil)
		kept, reported := got.Quarantine.Range == incomplete.Range{To: 100}, got.Quarantine.Loss != incomplete.Loss{}
		if got.Kind != c.want || got.AgreedStart != c.agreed || kept != c.kept || reported != c.reported ||
			got.Kind == ActionAppend && got.LogStart != x.a.LogStart {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
