package replication

import (
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

const afterRecovery = metadata.MinRecoveryEpochJump + 1

// logSpec describes a log of epoch 1, with a batch of ten records for each character. Compaction
// has removed a batch that is written '.', and some records of a '?'. A '_' lies below the log
// start offset.
type logSpec string

func (s logSpec) sample(offset int64) (LogSample, error) {
	x := LogSample{End: 10 * int64(len(s)), Epoch: 1}
	for i, symbol := range s {
		switch end := 10 * int64(i+1); {
		case symbol == '_':
			x.Start = end
		case symbol != '.' && end > offset && x.Batch.Empty():
			x.Batch, x.CRC, x.Rewritten = incomplete.Range{From: end - 10, To: end}, uint32(symbol), symbol == '?'
		}
	}
	return x, nil
}

func TestFollowerComparesBatchesAfterMetadataRecovery(t *testing.T) {
	for _, c := range []struct {
		own, leader logSpec
		log         LogState
		kind        ActionKind
		to, kept    int64
		reported    bool
	}{
		{own: "abc", leader: "abc", kind: ActionFinishComparison},
		{own: "abc", leader: "abcd", kind: ActionFinishComparison},
		{own: "abc", leader: "a", kind: ActionFinishComparison},
		{own: "abc", leader: "", kind: ActionFinishComparison},
		{own: "abc", leader: "___d", kind: ActionFinishComparison},
		{own: "abc", leader: "..?d", kind: ActionFinishComparison},
		{own: "abc", leader: "abx", kind: ActionTruncate, to: 20, kept: 10, reported: true},
		{own: "abcdefg", leader: "ax", kind: ActionTruncate, to: 10, kept: 60, reported: true},
		{
			own: "abcd", leader: "abxyz", log: LogState{Eligible: true, HighWatermark: 40},
			kind: ActionTruncate, to: 20, kept: 20, reported: true,
		},
		{own: "__cd", leader: "axyz", log: LogState{Start: 20}, kind: ActionTruncate, to: 0, kept: 20, reported: true},
		{own: "abc", leader: "ab.d", kind: ActionTruncate, to: 20, kept: 10},
		{own: "abc", leader: "ab.d", log: LogState{Eligible: true}, kind: ActionFinishComparison},
		{own: "abc", leader: "abx", log: LogState{CompactedBelow: 30}, kind: ActionRebuild, kept: 10, reported: true},
		{own: "abc", leader: "abx", log: LogState{CompactedBelow: 30, Eligible: true}, kind: ActionWait, kept: 10, reported: true},
	} {
		c.log.End, c.log.LastEpoch = 10*int64(len(c.own)), 1
		a, err := following(afterRecovery).CompareBatches(c.log, c.own.sample, c.leader.sample)
		if err != nil || a.Kind != c.kind || a.To != c.to || a.Quarantine.To-a.Quarantine.From != c.kept ||
			(a.Quarantine.Loss != incomplete.Loss{}) != c.reported {
			t.Errorf("%s under %s: %+v, %v", c.own, c.leader, a, err)
		}
	}
}

func TestBatchComparisonFailsIfAnySampleFails(t *testing.T) {
	gone := errors.New("gone")
	for failing := range 4 {
		calls := 0
		leader := func(offset int64) (LogSample, error) {
			if calls++; calls == failing+1 {
				return LogSample{}, gone
			}
			return logSpec("abxyz").sample(offset)
		}
		_, err := following(afterRecovery).CompareBatches(LogState{End: 70, LastEpoch: 1}, logSpec("abcdefg").sample, leader)
		if !errors.Is(err, gone) {
			t.Errorf("sample %d: %v", failing, err)
		}
	}
}

// The leader had 30 records at the recovery. Broker 2 is in the ISR, and broker 3 is not.
func TestReplicaWithOldDiskRejoinsAfterMetadataRecovery(t *testing.T) {
	for name, c := range map[string]struct {
		broker            byte
		end, hw, appended int64
		kind              ActionKind
	}{
		"with nothing more":       {3, 30, 15, 5, ActionAppend},
		"with a stale watermark":  {3, 50, 15, 5, ActionTruncate},
		"a member, before writes": {2, 50, 50, 0, ActionWait},
		"a member, after writes":  {2, 50, 50, 5, ActionTruncate},
	} {
		l, f, now := ingestingLeader(afterRecovery, false), following(afterRecovery), time.Unix(1, 0)
		l.follower(2).mayJoinISR = true
		l.RecordAppend(30+c.appended, 30+c.appended)
		endsAt := func(end int64) func(metadata.LeaderEpoch) EpochEnd {
			return func(metadata.LeaderEpoch) EpochEnd { return EpochEnd{5, end} }
		}
		log := LogState{End: c.end, HighWatermark: c.hw, LastEpoch: 5, Eligible: c.broker == 2}
		x := FollowerFetchState{Member: ingestMember(c.broker), End: c.end, HighWatermark: c.hw}
		a, effects := l.ValidateFetch(x, f.NextFetch(log), LeaderLog{End: 30 + c.appended, EndOf: endsAt(30)}, now)
		got, lost := f.HandleResponse(a, log, endsAt(c.end)), incomplete.Range{}
		if c.kind == ActionTruncate {
			lost = incomplete.Range{From: 30, To: 50}
		}
		if got.Kind != c.kind || got.Quarantine.Range != lost || got.Quarantine.Loss.Range != lost ||
			(effects.Propose != nil) != (c.kind == ActionWait) {
			t.Errorf("%s: %+v, %+v", name, got, effects.Propose)
		}
	}
}

// The follower's records from offset 20 on were written after a first recovery, and its high
// watermark is stale.
func TestFollowerQuarantinesRecordsLostInSecondRecovery(t *testing.T) {
	const day = 24 * time.Hour
	first := metadata.RecoveryEpochJump(day, 0)
	log := LogState{End: 30, LastEpoch: first}
	endOf := func(epoch metadata.LeaderEpoch) EpochEnd {
		if epoch < first {
			return EpochEnd{Epoch: 1, End: 20}
		}
		if epoch > first { // the log may begin the new epoch only with its next write
			return EpochEnd{Epoch: -1, End: -1}
		}
		return EpochEnd{Epoch: first, End: 30}
	}
	for epoch, lost := range map[metadata.LeaderEpoch]incomplete.Range{
		metadata.RecoveryEpochJump(day+10*time.Second, 0): {From: 20, To: 30},

		first + 3: {}, // ordinary elections
	} {
		f := following(epoch)
		a := f.HandleResponse(FetchResponse{Request: f.NextFetch(log), Diverging: &EpochEnd{Epoch: 1, End: 20}}, log, endOf)
		if a.Kind != ActionTruncate || a.Quarantine.Range != lost || a.Quarantine.Loss.Range != lost {
			t.Errorf("%d epochs later: %+v", epoch-first, a)
		}
	}
}
