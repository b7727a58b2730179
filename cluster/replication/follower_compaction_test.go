package replication

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestFollowerThatMissedTombstonesRebuildsLog(t *testing.T) {
	f := following(9)
	endOf := func(metadata.LeaderEpoch) EpochEnd { return EpochEnd{6, 50} }
	removed := CompactionRemovals{Below: 51, Version: 7}
	diverging := &EpochEnd{6, 40}
	again := FollowerAction{Kind: ActionRebuild, To: 3}
	appends := func(r CompactionRemovals) FollowerAction {
		return FollowerAction{Kind: ActionAppend, LogStart: 3, AgreedStart: 3, InheritRemovals: r}
	}
	for _, c := range []struct {
		name string
		log  LogState
		a    FetchResponse
		want FollowerAction
	}{
		{"it has the last removed offset", LogState{End: 51}, FetchResponse{Removals: removed}, appends(CompactionRemovals{Version: 7})},
		{"it lacks it", LogState{End: 50}, FetchResponse{Removals: removed}, again},
		{
			"it may be elected",
			LogState{End: 50, Eligible: true},
			FetchResponse{Removals: removed},
			FollowerAction{Kind: ActionWait, Resign: true},
		},
		{"it is empty", LogState{Start: 50, End: 50}, FetchResponse{Removals: removed}, appends(removed)},
		{"it is empty, with an open transaction", LogState{Start: 50, End: 50, HasOpenTxn: true}, FetchResponse{Removals: removed}, again},
		{"it is copying", LogState{End: 50, InheritedVersion: 7}, FetchResponse{Removals: removed}, appends(removed)},
		{"more was removed meanwhile", LogState{End: 50, InheritedVersion: 6}, FetchResponse{Removals: removed}, again},
		{
			"it must truncate below the removals",
			LogState{End: 60, InheritedVersion: 7},
			FetchResponse{Removals: removed, Diverging: diverging},
			again,
		},
		{"it must truncate what it has compacted", LogState{End: 50, CompactedBelow: 41}, FetchResponse{Diverging: diverging}, again},
		{
			"it must truncate above that",
			LogState{End: 50, CompactedBelow: 40},
			FetchResponse{Diverging: diverging},
			FollowerAction{Kind: ActionTruncate, To: 40},
		},
	} {
		c.log.LastEpoch = 6
		c.a.Request, c.a.LogStart, c.a.AgreedStart = f.NextFetch(c.log), 3, 3
		if d := cmp.Diff(c.want, f.HandleResponse(c.a, c.log, endOf)); d != "" {
			t.Errorf("%s: %s", c.name, d)
		}
	}
}

func TestLeaderKeepsTombstonesOnlyForLiveFollowers(t *testing.T) {
	for _, c := range []struct {
		name string
		f    follower
		want int64
	}{
		{"catching up", follower{broker: 3, end: 60, mayJoinISR: true, session: FollowerContact{}}, 60},
		{"copying below the removals", follower{broker: 3, end: 49, mayJoinISR: true, session: FollowerContact{}}, 0},
		{"disconnected", follower{broker: 3, end: 49, mayJoinISR: true}, math.MaxInt64},
		{"fenced", follower{broker: 3, end: 49, session: FollowerContact{}}, math.MaxInt64},
		{"in sync", follower{broker: 2, end: 60, mayJoinISR: true, session: FollowerContact{}}, math.MaxInt64},
	} {
		l := Leader{view: PartitionView{ISR: []metadata.BrokerID{1, 2}}, followers: []follower{c.f}}
		if got := l.RetainTombstonesFrom(50); got != c.want {
			t.Errorf("%s: keeps from %d, want %d", c.name, got, c.want)
		}
	}
}
