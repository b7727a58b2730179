package replication

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// archive has epoch 1 up to offset 50 and epoch 3 up to 100.
var (
	archive       = ArchivedRange{Start: 10, End: 100, LastEpoch: 3}
	tieredArchive = ArchivedRange{Start: 10, End: 100, LastEpoch: 3, Tiered: true}
)

func TestLeaderLogMustMatchArchive(t *testing.T) {
	const notAsked = -2
	for name, c := range map[string]struct {
		log  LogState
		at99 metadata.LeaderEpoch
		want bool
	}{
		"empty":                     {LogState{LastEpoch: -1}, notAsked, false},
		"shorter":                   {LogState{End: 99, LastEpoch: 3}, notAsked, false},
		"longer, of an older epoch": {LogState{End: 200, LastEpoch: 2}, notAsked, false},
		"the same":                  {LogState{End: 100, LastEpoch: 3}, notAsked, true},
		"starts at the end":         {LogState{Start: 100, End: 100, LastEpoch: -1}, notAsked, true},
		"goes on in a later epoch":  {LogState{End: 200, LastEpoch: 4}, 3, true},
		"diverged in a later epoch": {LogState{End: 200, LastEpoch: 4}, 4, false},
		"unknown epoch":             {LogState{End: 200, LastEpoch: 4}, -1, false},
		"deleted there":             {LogState{LocalStart: 100, End: 200, LastEpoch: 4}, notAsked, true},
	} {
		got := archive.MatchesLog(c.log, func(offset int64) metadata.LeaderEpoch {
			if offset != 99 || c.at99 == notAsked {
				t.Errorf("%s: the log is asked for offset %d", name, offset)
			}
			return c.at99
		})
		if got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// The leader's log start offset has passed the archive, so a new archive is started. A follower's
// log start offset is still lower.
func TestArchiveWithoutLastEpochIsMatchedByEndOffset(t *testing.T) {
	anew := ArchivedRange{Start: 100, End: 100, LastEpoch: -1}
	epochAt := func(int64) metadata.LeaderEpoch { return 3 }
	long, short := LogState{End: 200, LastEpoch: 3}, LogState{End: 99, LastEpoch: 3}
	if !anew.MatchesLog(long, epochAt) || anew.MatchesLog(short, epochAt) {
		t.Error("exactly the logs that reach its end hold it")
	}
}

func TestRepairKeepsCommonPrefixOfLogAndArchive(t *testing.T) {
	for name, c := range map[string]struct {
		archive   ArchivedRange
		log       LogState
		own       EpochEnd // the log's only epoch that is at most 3
		compacted bool
		want      FollowerAction
	}{
		"short":       {archive, LogState{HighWatermark: 70}, EpochEnd{3, 70}, false, FollowerAction{Kind: ActionTruncate, To: 70}},
		"uncommitted": {archive, LogState{HighWatermark: 60}, EpochEnd{3, 70}, false, FollowerAction{Kind: ActionTruncate, To: 60}},
		"diverged":    {archive, LogState{HighWatermark: 70}, EpochEnd{1, 70}, false, FollowerAction{Kind: ActionTruncate, To: 50}},
		"foreign":     {archive, LogState{HighWatermark: 70}, EpochEnd{2, 70}, false, FollowerAction{Kind: ActionTruncateFully, To: 10}},
		"compacted":   {archive, LogState{HighWatermark: 70}, EpochEnd{3, 70}, true, FollowerAction{Kind: ActionTruncateFully, To: 10}},
		"tiered": {
			tieredArchive, LogState{}, EpochEnd{-1, -1}, false, FollowerAction{Kind: ActionRestartAtArchive, To: 100, LogStart: 10},
		},
		"tiered and trimmed": {
			tieredArchive,
			LogState{Start: 60, HighWatermark: 70},
			EpochEnd{1, 70},
			false,
			FollowerAction{Kind: ActionRestartAtArchive, To: 100, LogStart: 50},
		},
	} {
		got := c.archive.RepairAction(ArchiveRepairInput{
			Log: c.log, Epochs: []EpochEnd{{1, 50}, {3, 100}}, Compacted: c.compacted,
			EndOf: func(e metadata.LeaderEpoch) EpochEnd {
				if e < c.own.Epoch {
					return EpochEnd{-1, -1}
				}
				return c.own
			},
		})
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestFollowerBelowTheLocalStartRestartsAtTheArchive(t *testing.T) {
	f := following(5)
	leader := LeaderLog{Start: 20, LocalStart: 80, End: 150, EndOf: func(metadata.LeaderEpoch) EpochEnd {
		return EpochEnd{3, 150}
	}}
	for name, c := range map[string]struct {
		end     int64
		archive ArchivedRange
		want    FollowerAction
	}{
		"below the local start": {79, tieredArchive, FollowerAction{Kind: ActionRestartAtArchive, To: 100, LogStart: 20}},
		"at the local start":    {80, tieredArchive, FollowerAction{Kind: ActionAppend}},
		"below the start":       {19, tieredArchive, FollowerAction{Kind: ActionTruncateFully, To: 20}},
		"with an old pointer":   {79, ArchivedRange{End: 79, Tiered: true}, FollowerAction{Kind: ActionWait}},
		"only backed up":        {79, archive, FollowerAction{Kind: ActionWait}},
	} {
		log := LogState{End: c.end, LastEpoch: 3, Archive: c.archive}
		if got := f.HandleResponse(leader.findDivergence(f.NextFetch(log), false), log, nil); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
	if !tieredArchive.ShouldSkipFetching(LogState{}) || tieredArchive.ShouldSkipFetching(LogState{End: 1}) ||
		archive.ShouldSkipFetching(LogState{}) {
		t.Error("exactly the empty followers of tiered topics skip what is archived")
	}
}
