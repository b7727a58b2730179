package replication

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// following returns a follower that adopts its leader's log start offset.
func following(epoch metadata.LeaderEpoch) *Follower {
	return &Follower{Epoch: epoch, phase: PhaseFollowing}
}

// The follower's log has epoch 2 from 0 to 20, epoch 5 from 20 to 40 and epoch 6 from 40 to 50.
//
// Followers truncate by leader epoch until the logs agree, and to the high watermark only without
// epochs (KIP-101, KIP-279).
func TestFollowerActionForFetchResponse(t *testing.T) {
	log := LogState{End: 50, HighWatermark: 30, LastEpoch: 6}
	endOf := func(e metadata.LeaderEpoch) EpochEnd {
		switch {
		case e < 2 || e > 6:
			return EpochEnd{-1, -1}
		case e < 5:
			return EpochEnd{2, 20}
		case e < 6:
			return EpochEnd{5, 40}
		}
		return EpochEnd{6, 50}
	}
	f := following(9)
	asked := f.NextFetch(log)
	if want := (FetchRequest{From: 50, LastEpoch: 6, Epoch: 9}); asked != want {
		t.Fatalf("asks %+v", asked)
	}
	plain := LogState{Start: 10, End: 50, HighWatermark: 30, LastEpoch: -1} // of message sets without epochs
	inSync := LogState{End: 50, HighWatermark: 30, LastEpoch: 6, Eligible: true}
	emptyInSync := LogState{Start: 50, End: 50, HighWatermark: 50, LastEpoch: -1, Eligible: true}
	waits := FollowerAction{Kind: ActionWait}
	for _, c := range []struct {
		name string
		log  LogState
		a    FetchResponse
		want FollowerAction
	}{
		{
			"records", log,
			FetchResponse{HighWatermark: 45, LogStart: 3},
			FollowerAction{Kind: ActionAppend, HighWatermark: 45, LogStart: 3, AgreedStart: 3},
		},
		{"the leader has less of the epoch", log, FetchResponse{Diverging: &EpochEnd{6, 44}}, FollowerAction{Kind: ActionTruncate, To: 44}},
		{"the leader lacks the epoch", log, FetchResponse{Diverging: &EpochEnd{5, 45}}, FollowerAction{Kind: ActionTruncate, To: 40}},
		{"the follower lacks the leader's", log, FetchResponse{Diverging: &EpochEnd{4, 33}}, FollowerAction{Kind: ActionTruncate, To: 20}},
		{"the leader has less of an older one", log, FetchResponse{Diverging: &EpochEnd{2, 15}}, FollowerAction{Kind: ActionTruncate, To: 15}},
		{"nothing in common", log, FetchResponse{Diverging: &EpochEnd{1, 7}}, FollowerAction{Kind: ActionTruncate, To: 0}},
		{"older than all the leader has", log, FetchResponse{Diverging: &EpochEnd{-1, 60}}, FollowerAction{Kind: ActionTruncate, To: 0}},
		{
			"below the leader's start", log,
			FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 70, LeaderEnd: 90},
			FollowerAction{Kind: ActionTruncateFully, To: 70},
		},
		{
			"above the leader's end, epochs decide", log,
			FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 0, LeaderEnd: 30},
			FollowerAction{Kind: ActionWait},
		},
		{
			"above the leader's end without epochs", plain,
			FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 0, LeaderEnd: 30},
			FollowerAction{Kind: ActionTruncate, To: 30},
		},
		{
			"inside the leader's log after all", log,
			FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 0, LeaderEnd: 90},
			FollowerAction{Kind: ActionWait},
		},
		{"in sync, down to the high watermark", inSync, FetchResponse{Diverging: &EpochEnd{5, 30}}, FollowerAction{Kind: ActionTruncate, To: 30}},
		{
			"in sync, below the high watermark", inSync,
			FetchResponse{Diverging: &EpochEnd{5, 29}},
			FollowerAction{Kind: ActionRejectTruncation, To: 29},
		},
		{"in sync, the leader is empty", inSync, FetchResponse{Diverging: &EpochEnd{-1, 0}}, FollowerAction{Kind: ActionRejectTruncation, To: 0}},
		{
			"in sync, the leader deleted its epochs", inSync,
			FetchResponse{Diverging: &EpochEnd{-1, 45}},
			FollowerAction{Kind: ActionTruncate, To: 45},
		},
		{"in sync, below the leader's start", inSync, FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 70}, waits},
		{"in sync, the leader begins later", inSync, FetchResponse{Diverging: &EpochEnd{-1, 60}}, FollowerAction{Kind: ActionRejectTruncation}},
		{"in sync, at the leader's start", inSync, FetchResponse{Diverging: &EpochEnd{-1, 50}}, waits},
		// The follower ends below the leader's log start.
		{"deleted, at epoch 0", log, FetchResponse{Diverging: &EpochEnd{}, LogStart: 70}, FollowerAction{Kind: ActionTruncate}},
		{"in sync, deleted, at epoch 0", inSync, FetchResponse{Diverging: &EpochEnd{}, LogStart: 70}, waits},
		{
			"in sync and empty", emptyInSync,
			FetchResponse{Failure: FetchFailureOutOfRange, LogStart: 70, LeaderEnd: 90},
			FollowerAction{Kind: ActionTruncateFully, To: 70},
		},
		{"not the leader", log, FetchResponse{Failure: FetchFailureLeaderUnavailable}, FollowerAction{Kind: ActionWait}},
	} {
		c.a.Request = f.NextFetch(c.log)
		got := f.HandleResponse(c.a, c.log, endOf)
		got.Quarantine = QuarantineRange{} // see TestFollowerQuarantinesRecordsMissingOnLeader
		if d := cmp.Diff(c.want, got); d != "" {
			t.Errorf("%s: %s", c.name, d)
		}
	}
	for name, old := range map[string]FetchRequest{
		"offset": {From: 40, LastEpoch: 6, Epoch: 9}, "last epoch": {From: 50, LastEpoch: 5, Epoch: 9}, "leadership": {From: 50, LastEpoch: 6, Epoch: 8},
	} {
		if got := f.HandleResponse(FetchResponse{Request: old, Diverging: &EpochEnd{2, 15}}, log, endOf); got.Kind != ActionIgnore {
			t.Errorf("an answer about another %s: %+v", name, got)
		}
	}
}

func TestFollowerTruncatesToHighWatermarkOnlyWithoutEpochs(t *testing.T) {
	f := following(9)
	if a := f.InitialTruncation(LogState{End: 50, HighWatermark: 30, LastEpoch: 6}, &LogTailVerification{}); a.Kind != ActionIgnore {
		t.Errorf("with epochs: %+v", a)
	}
	if a := f.InitialTruncation(
		LogState{End: 50, HighWatermark: 30, LastEpoch: -1}, &LogTailVerification{},
	); a != (FollowerAction{Kind: ActionTruncate, To: 30}) {
		t.Errorf("without: %+v", a)
	}
	if a := f.InitialTruncation(LogState{End: 30, HighWatermark: 30, LastEpoch: -1}, &LogTailVerification{}); a.Kind != ActionIgnore {
		t.Errorf("without, all committed: %+v", a)
	}
}

func TestUnverifiedLeaderDropsItsOwnAppendsOnce(t *testing.T) {
	tail := UnverifiedLogTail()
	tail.beginLeadership(EpochEnd{4, 40})
	tail.beginLeadership(EpochEnd{5, 45}) // elected again, with its own appends
	f, log := following(9), LogState{End: 50, HighWatermark: 30, LastEpoch: 6}
	for range 2 { // the first truncation fails
		if a := f.InitialTruncation(log, &tail); a != (FollowerAction{Kind: ActionTruncate, To: 40}) {
			t.Errorf("after leading: %+v", a)
		}
	}
	f.InitialTruncation(LogState{End: 40, HighWatermark: 30, LastEpoch: 4}, &tail)
	if a := f.InitialTruncation(log, &tail); a.Kind != ActionIgnore || tail.Verified() {
		t.Errorf("after following: %+v, %+v", a, tail)
	}
}

func TestFollowerIsVerifiedWhenItHasCaughtUp(t *testing.T) {
	for _, c := range []struct {
		name  string
		log   LogState
		bytes int
		want  bool
	}{
		{"older epochs may follow", LogState{End: 50, LastEpoch: 8}, 100, false},
		{"below the high watermark", LogState{End: 39, LastEpoch: 9}, 100, false},
		{"in the leader's epoch", LogState{End: 40, LastEpoch: 9}, 100, true},
		{"at the leader's end", LogState{End: 50, LastEpoch: 8}, 0, true},
	} {
		tail := UnverifiedLogTail()
		following(9).VerifyTailIfCaughtUp(FollowerAction{HighWatermark: 40}, c.bytes, c.log, &tail)
		if tail.Verified() != c.want {
			t.Errorf("%s: verified is %v", c.name, !c.want)
		}
	}
}

func TestFollowerPhaseTransitions(t *testing.T) {
	f := NewFollower(FollowerOptions{Self: 2, HasStore: true}, PartitionView{LeaderEpoch: afterRecovery})
	expect := func(when string, a FollowerAction, kind ActionKind, phase FollowerPhase) {
		t.Helper()
		if a.Kind != kind || f.Phase() != phase {
			t.Fatalf("%s: %+v in phase %d", when, a, f.Phase())
		}
	}
	old, empty := LogState{End: 50, LastEpoch: 1}, LogState{LastEpoch: -1, Archive: tieredArchive}
	expect("at first", f.NextAction(old), ActionWait, PhasePreparing)
	expect("with nothing to drop", f.InitialTruncation(old, &LogTailVerification{}), ActionIgnore, PhaseComparingBatches)
	expect("from after the recovery", f.NextAction(LogState{End: 60, LastEpoch: afterRecovery}), ActionSendFetch, PhaseComparingBatches)
	expect("truncated to before it", f.NextAction(old), ActionCompareBatches, PhaseComparingBatches)
	f.BeginAction(FollowerAction{Kind: ActionFinishComparison})
	expect("proven", f.NextAction(old), ActionSendFetch, PhaseLogsMatched)

	expect("empty", f.NextAction(empty), ActionRestartAtArchive, PhaseLogsMatched)
	expect("meanwhile", f.BeginAction(FollowerAction{Kind: ActionAppend}), ActionWait, PhaseLogsMatched)
	f.MarkRestartedAtArchive()
	expect("still empty", f.NextAction(empty), ActionSendFetch, PhaseLogsMatched)

	a := FollowerAction{Kind: ActionAppend, Quarantine: QuarantineRange{Range: incomplete.Range{From: 20, To: 50}}}
	expect("with a last copy", f.BeginAction(a), ActionQuarantine, PhaseLogsMatched)
	f.MarkQuarantined(a.Quarantine)
	expect("with that set aside", f.BeginAction(a), ActionAppend, PhaseFollowing)
	a.Quarantine.From--
	expect("with one more record", f.BeginAction(a), ActionQuarantine, PhaseFollowing)

	now := time.Unix(1, 0)
	expect("outdated", f.CheckRebuild(old, now), ActionRebuild, PhaseFollowing)
	f.BeginAction(FollowerAction{Kind: ActionStopAndRebuild})
	expect("emptied", f.NextAction(old), ActionWait, PhaseAwaitingRebuild)
	expect("while it may be joining", f.CheckRebuild(old, now), ActionWait, PhaseAwaitingRebuild)
	if a := f.CheckRebuild(LogState{Eligible: true}, now.Add(rebuildDelay)); a != (FollowerAction{Kind: ActionWait, Resign: true}) {
		t.Errorf("while it may be elected: %+v", a)
	}
	expect("at last", f.CheckRebuild(old, now.Add(rebuildDelay)), ActionRebuild, PhaseAwaitingRebuild)
}
