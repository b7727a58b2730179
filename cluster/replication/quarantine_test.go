package replication

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// The follower has the offsets 10 to 50 in epoch 2, and knows that those below 30 are committed.
func TestFollowerQuarantinesRecordsMissingOnLeader(t *testing.T) {
	const none = -1
	endOf := func(e metadata.LeaderEpoch) EpochEnd {
		if e < 2 {
			return EpochEnd{-1, -1}
		}
		return EpochEnd{2, 50}
	}
	known, shorter := incomplete.LossPoint{Epoch: 1}, incomplete.LossPoint{Epoch: 3, Offset: 40}
	holes := func(from, to int64) incomplete.LossPoint {
		return incomplete.LossPoint{Epoch: 3, Offset: 50, Holes: incomplete.Range{From: from, To: to}}
	}
	for name, c := range map[string]struct {
		a                 FetchResponse
		from              int64
		reported, certain bool
	}{
		"a failover":               {FetchResponse{Diverging: &EpochEnd{2, 40}}, none, false, false},
		"one after an old loss":    {FetchResponse{Diverging: &EpochEnd{2, 40}, LossPoint: known}, none, false, false},
		"retention":                {FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 70}, none, false, false},
		"a trim to its end":        {FetchResponse{Diverging: &EpochEnd{-1, 50}}, none, false, false},
		"committed records":        {FetchResponse{Diverging: &EpochEnd{2, 20}}, 20, true, true},
		"those of a compacted log": {FetchResponse{Diverging: &EpochEnd{2, 20}, Removals: CompactionRemovals{Below: 25}}, 20, true, true},
		"an empty leader":          {FetchResponse{Diverging: &EpochEnd{-1, 0}}, 10, true, true},
		"a leader that lost some":  {FetchResponse{Diverging: &EpochEnd{2, 40}, LossPoint: shorter}, 40, true, false},
		"and has deleted more":     {FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 70, LossPoint: shorter}, 40, true, false},
		"a leader that cannot say": {FetchResponse{Diverging: &EpochEnd{2, 40}, Unverified: true}, 40, false, false},
		"a repaired start":         {FetchResponse{Diverging: &EpochEnd{-1, 50}, LossPoint: holes(0, 50)}, 10, true, true},
		"a batch across its end":   {FetchResponse{FirstBase: 20, FirstEnd: 70}, 20, true, true},
		"a hole":                   {FetchResponse{LossPoint: holes(22, 24)}, 22, true, true},
		"a hole beyond its end":    {FetchResponse{LossPoint: holes(60, 70)}, none, false, false},
	} {
		log := LogState{Start: 10, End: 50, HighWatermark: 30, LastEpoch: 2, Mark: incomplete.Mark{LossPoint: known}}
		f := following(9)
		c.a.Request = f.NextFetch(log)
		got, want := f.HandleResponse(c.a, log, endOf).Quarantine, incomplete.Range{From: c.from, To: 50}
		if c.from == none {
			want = incomplete.Range{}
		}
		if got.Range != want || (got.Loss != incomplete.Loss{}) != c.reported || got.Loss.Certain != c.certain {
			t.Errorf("%s: keeps %+v", name, got)
		}
	}
}

func TestFollowerQuarantinesNothingForEarlierLossPoint(t *testing.T) {
	f, log := following(9), LogState{End: 50, HighWatermark: 30, LastEpoch: 4}
	a := FetchResponse{Request: f.NextFetch(log), Diverging: &EpochEnd{4, 40}, LossPoint: incomplete.LossPoint{Epoch: 3, Offset: 20}}
	if got := f.HandleResponse(a, log, func(metadata.LeaderEpoch) EpochEnd { return EpochEnd{4, 50} }); !got.Quarantine.Empty() {
		t.Errorf("%+v", got)
	}
}

func TestLeaderIsUnverifiedUntilEligibleFollowerMatches(t *testing.T) {
	view, now := ingestingLeader(9, false).view, time.Unix(1, 0)
	l, _ := NewLeader(LeaderOptions{Self: ingestMember(1), End: 30, LastEpoch: 5, View: view, Tail: new(UnverifiedLogTail())})
	log := LeaderLog{End: 30, EndOf: func(e metadata.LeaderEpoch) EpochEnd { return EpochEnd{e, 20} }}
	for _, want := range []bool{true, false} {
		a, _ := l.ValidateFetch(FollowerFetchState{Member: ingestMember(3), End: 25}, FetchRequest{From: 25, LastEpoch: 4, Epoch: 9}, log, now)
		if a.Diverging == nil || a.Unverified != want {
			t.Errorf("want unverified %v: %+v", want, a)
		}
		l.RecordFetch(FollowerFetchState{Member: ingestMember(2), End: 30, Committable: 30}, now)
	}
}
