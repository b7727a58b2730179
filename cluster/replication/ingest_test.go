package replication

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

func ingestMember(id byte) Member {
	return Member{Broker: metadata.BrokerID(id), Incarnation: [16]byte{id}}
}

// ingestingLeader has 30 records of epoch 5. Broker 2 is in sync, and broker 3 is not.
func ingestingLeader(epoch metadata.LeaderEpoch, ingesting bool) *Leader {
	l, _ := NewLeader(LeaderOptions{Self: ingestMember(1), End: 30, Committable: 30, HighWatermark: 20, View: PartitionView{
		Leader: 1, LeaderEpoch: epoch, Replicas: []metadata.BrokerID{1, 2, 3}, ISR: []metadata.BrokerID{1, 2},
		MinInsync: 2, Ingesting: ingesting, Peers: []Peer{{Member: ingestMember(2)}, {Member: ingestMember(3)}},
	}})
	return l
}

func TestIngestWaitsForInSyncFollowers(t *testing.T) {
	l, now := ingestingLeader(100, true), time.Unix(1, 0)
	if l.CanIngest(now) {
		t.Error("it copies while an in-sync follower may have other batches at its end")
	}
	x := FollowerFetchState{Member: ingestMember(2), End: 30, Committable: 30, Synced: 29, Session: FollowerContact{Received: now}}
	l.RecordFetch(x, now)
	if !l.CanIngest(now) || l.CanFinishIngest(30, 30) {
		t.Errorf("takes copies: %v; may end before the sync: %v", l.CanIngest(now), l.CanFinishIngest(30, 30))
	}
	x.Synced = 30
	l.RecordFetch(x, now)
	if !l.CanFinishIngest(30, 30) || l.CanFinishIngest(30, 29) {
		t.Error("the end does not follow the syncs")
	}
}

func TestReturningReplicaDropsUncommittedIngestedRecords(t *testing.T) {
	log := LeaderLog{End: 30, EndOf: func(e metadata.LeaderEpoch) EpochEnd { return EpochEnd{e, 30} }}
	for name, c := range map[string]struct {
		leader *Leader
		broker byte
		drops  bool
	}{
		"while copying":   {ingestingLeader(100, true), 3, true},
		"after the copy":  {ingestingLeader(10_100, false), 3, true},
		"in sync":         {ingestingLeader(100, true), 2, false},
		"a local history": {ingestingLeader(100, false), 3, false},
	} {
		x := FollowerFetchState{Member: ingestMember(c.broker), End: 25, HighWatermark: 15}
		q := FetchRequest{From: 25, LastEpoch: 5, Epoch: c.leader.view.LeaderEpoch}
		a, _ := c.leader.ValidateFetch(x, q, log, time.Unix(1, 0))
		if (a.Diverging != nil) != c.drops || c.drops && a.Diverging.End != 15 {
			t.Errorf("%s: %+v, %+v", name, a, a.Diverging)
		}
	}
}

// The topic has been through a metadata recovery, so the epoch gap at the end of the ingest looks
// like a second one.
func TestRefetchedTailIsALossOnlyIfMissingOnLeader(t *testing.T) {
	const last = metadata.MinRecoveryEpochJump
	endsAt := func(e EpochEnd) func(metadata.LeaderEpoch) EpochEnd {
		return func(metadata.LeaderEpoch) EpochEnd { return e }
	}
	f, log := following(last+metadata.EpochGapAfterIngest), LogState{End: 25, HighWatermark: 15, LastEpoch: last}
	for leaders, lost := range map[EpochEnd]bool{{last, 25}: false, {last, 30}: false, {last, 15}: true, {1, 30}: true} {
		x := FollowerFetchState{Member: ingestMember(3), End: log.End, HighWatermark: log.HighWatermark}
		leader := ingestingLeader(f.Epoch, false)
		response, _ := leader.ValidateFetch(x, f.NextFetch(log), LeaderLog{End: 30, EndOf: endsAt(leaders)}, time.Unix(1, 0))
		a := f.HandleResponse(response, log, endsAt(EpochEnd{last, log.End}))
		if a.Kind != ActionTruncate || a.To != 15 || a.Quarantine.Empty() == lost || a.Quarantine.Loss.Empty() == lost {
			t.Errorf("the leader has %v: %+v", leaders, a)
		}
	}
}

func TestFollowerTruncatesWhenBatchStraddlesLogEnd(t *testing.T) {
	f := following(100)
	for name, c := range map[string]struct {
		log  LogState
		want FollowerAction
	}{
		"uncommitted":         {LogState{End: 25, HighWatermark: 10, Eligible: true}, FollowerAction{Kind: ActionTruncate, To: 20}},
		"committed, eligible": {LogState{End: 25, HighWatermark: 25, Eligible: true}, FollowerAction{Kind: ActionRejectTruncation, To: 20}},
		"compacted":           {LogState{End: 25, HighWatermark: 25, CompactedBelow: 25}, FollowerAction{Kind: ActionRebuild}},
		"empty":               {LogState{Start: 25, End: 25, HighWatermark: 25}, FollowerAction{Kind: ActionAppend}},
		"at the batch":        {LogState{End: 20}, FollowerAction{Kind: ActionAppend}},
	} {
		a := FetchResponse{Request: f.NextFetch(c.log), FirstBase: 20, FirstEnd: 30}
		if got := f.HandleResponse(a, c.log, nil); got.Kind != c.want.Kind || got.To != c.want.To {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
