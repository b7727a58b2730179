package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/mark"
)

const afterRecovery = metadata.RecoveryGap + 1

// spelled is a log of epoch 1 with a batch of ten records for each letter. Compaction has removed a
// batch that is spelled '.', and thinned a '?'. A '_' lies below the log start.
type spelled string

func (s spelled) sample(offset int64) (Sample, error) {
	x := Sample{End: 10 * int64(len(s)), Epoch: 1}
	for i, letter := range s {
		switch end := 10 * int64(i+1); {
		case letter == '_':
			x.Start = end
		case letter != '.' && end > offset && x.Batch.Empty():
			x.Batch, x.CRC, x.Rewritten = mark.Range{From: end - 10, To: end}, uint32(letter), letter == '?'
		}
	}
	return x, nil
}

func TestFollowerProvesItsLogAfterARecovery(t *testing.T) {
	for _, c := range []struct {
		own, leader spelled
		log         LogState
		kind        ActionKind
		to, kept    int64
		told        bool
	}{
		{own: "abc", leader: "abc", kind: Proven},
		{own: "abc", leader: "abcd", kind: Proven},
		{own: "abc", leader: "a", kind: Proven},
		{own: "abc", leader: "", kind: Proven},
		{own: "abc", leader: "___d", kind: Proven},
		{own: "abc", leader: "..?d", kind: Proven},
		{own: "abc", leader: "abx", kind: Truncate, to: 20, kept: 10, told: true},
		{own: "abcdefg", leader: "ax", kind: Truncate, to: 10, kept: 60, told: true},
		{
			own: "abcd", leader: "abxyz", log: LogState{Eligible: true, HighWatermark: 40},
			kind: Truncate, to: 20, kept: 20, told: true,
		},
		{own: "__cd", leader: "axyz", log: LogState{Start: 20}, kind: Truncate, to: 0, kept: 20, told: true},
		{own: "abc", leader: "ab.d", kind: Truncate, to: 20, kept: 10},
		{own: "abc", leader: "ab.d", log: LogState{Eligible: true}, kind: Proven},
		{own: "abc", leader: "abx", log: LogState{Compacted: 30}, kind: Recopy, kept: 10, told: true},
		{own: "abc", leader: "abx", log: LogState{Compacted: 30, Eligible: true}, kind: Wait, kept: 10, told: true},
	} {
		c.log.End, c.log.LastEpoch = 10*int64(len(c.own)), 1
		a, err := following(afterRecovery).Prove(c.log, c.own.sample, c.leader.sample)
		if err != nil || a.Kind != c.kind || a.To != c.to || a.Keep.To-a.Keep.From != c.kept ||
			(a.Keep.Loss != mark.Loss{}) != c.told {
			t.Errorf("%s under %s: %+v, %v", c.own, c.leader, a, err)
		}
	}
}

func TestProofFailsWithAnyOfItsSamples(t *testing.T) {
	gone := errors.New("gone")
	for failing := range 4 {
		calls := 0
		leader := func(offset int64) (Sample, error) {
			if calls++; calls == failing+1 {
				return Sample{}, gone
			}
			return spelled("abxyz").sample(offset)
		}
		_, err := following(afterRecovery).Prove(LogState{End: 70, LastEpoch: 1}, spelled("abcdefg").sample, leader)
		if !errors.Is(err, gone) {
			t.Errorf("sample %d: %v", failing, err)
		}
	}
}

// The leader had 30 records at the recovery. Broker 2 is in the ISR, and broker 3 is not.
func TestOldDiskReturnsAfterARecovery(t *testing.T) {
	for name, c := range map[string]struct {
		broker            byte
		end, hw, appended int64
		kind              ActionKind
	}{
		"with nothing more":       {3, 30, 15, 5, Append},
		"with a stale watermark":  {3, 50, 15, 5, Truncate},
		"a member, before writes": {2, 50, 50, 0, Wait},
		"a member, after writes":  {2, 50, 50, 5, Truncate},
	} {
		l, f, now := copyingLeader(afterRecovery, false), following(afterRecovery), time.Unix(1, 0)
		l.follower(2).mayJoin = true
		l.Appended(30+c.appended, 30+c.appended)
		endsAt := func(end int64) func(metadata.LeaderEpoch) EpochEnd {
			return func(metadata.LeaderEpoch) EpochEnd { return EpochEnd{5, end} }
		}
		log := LogState{End: c.end, HighWatermark: c.hw, LastEpoch: 5, Eligible: c.broker == 2}
		x := Fetch{Member: copyMember(c.broker), End: c.end, HighWatermark: c.hw}
		a, effects := l.Serve(x, f.NextFetch(log), LeaderLog{End: 30 + c.appended, EndOf: endsAt(30)}, now)
		got, lost := f.HandleResponse(a, log, endsAt(c.end)), mark.Range{}
		if c.kind == Truncate {
			lost = mark.Range{From: 30, To: 50}
		}
		if got.Kind != c.kind || got.Keep.Range != lost || got.Keep.Loss.Range != lost ||
			(effects.Propose != nil) != (c.kind == Wait) {
			t.Errorf("%s: %+v, %+v", name, got, effects.Propose)
		}
	}
}

// The follower's records from offset 20 on were written after a first recovery, and its high
// watermark is stale.
func TestFollowerKeepsWhatASecondRecoveryHasForgotten(t *testing.T) {
	const day = 24 * time.Hour
	first := metadata.RecoveryJump(day, 0)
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
	for epoch, lost := range map[metadata.LeaderEpoch]mark.Range{
		metadata.RecoveryJump(day+10*time.Second, 0): {From: 20, To: 30},

		first + 3: {}, // ordinary elections
	} {
		f := following(epoch)
		a := f.HandleResponse(FetchResponse{To: f.NextFetch(log), Diverging: &EpochEnd{Epoch: 1, End: 20}}, log, endOf)
		if a.Kind != Truncate || a.Keep.Range != lost || a.Keep.Loss.Range != lost {
			t.Errorf("%d epochs later: %+v", epoch-first, a)
		}
	}
}
