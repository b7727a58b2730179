package partition

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

func copyMember(id byte) Member {
	return Member{Broker: metadata.BrokerID(id), Incarnation: [16]byte{id}}
}

// copyingLeader has 30 records of epoch 5. Broker 2 is in sync, and broker 3 is not.
func copyingLeader(epoch metadata.LeaderEpoch, copying bool) *Leader {
	l, _ := NewLeader(LeaderOptions{Self: copyMember(1), End: 30, Counted: 30, HighWatermark: 20, View: View{
		Leader: 1, LeaderEpoch: epoch, Replicas: []metadata.BrokerID{1, 2, 3}, ISR: []metadata.BrokerID{1, 2},
		MinInsync: 2, Copying: copying, Peers: []Peer{{Member: copyMember(2)}, {Member: copyMember(3)}},
	}})
	return l
}

func TestCopyWaitsForItsInSyncFollowers(t *testing.T) {
	l, now := copyingLeader(100, true), time.Unix(1, 0)
	if l.TakesCopies(now) {
		t.Error("it copies while an in-sync follower may have other batches at its end")
	}
	x := Fetch{Member: copyMember(2), End: 30, Counted: 30, Synced: 29, Session: Contact{Received: now}}
	l.Fetched(x, now)
	if !l.TakesCopies(now) || l.MayClearCopy(30, 30) {
		t.Errorf("takes copies: %v; may end before the sync: %v", l.TakesCopies(now), l.MayClearCopy(30, 30))
	}
	x.Synced = 30
	l.Fetched(x, now)
	if !l.MayClearCopy(30, 30) || l.MayClearCopy(30, 29) {
		t.Error("the end does not follow the syncs")
	}
}

func TestReturningReplicaDropsUncommittedCopies(t *testing.T) {
	log := LeaderLog{End: 30, EndOf: func(e metadata.LeaderEpoch) EpochEnd { return EpochEnd{e, 30} }}
	for name, c := range map[string]struct {
		leader *Leader
		broker byte
		drops  bool
	}{
		"while copying":   {copyingLeader(100, true), 3, true},
		"after the copy":  {copyingLeader(10_100, false), 3, true},
		"in sync":         {copyingLeader(100, true), 2, false},
		"a local history": {copyingLeader(100, false), 3, false},
	} {
		x := Fetch{Member: copyMember(c.broker), End: 25, HighWatermark: 15}
		q := FetchRequest{From: 25, LastEpoch: 5, Epoch: c.leader.view.LeaderEpoch}
		a, _ := c.leader.Serve(x, q, log, time.Unix(1, 0))
		if (a.Diverging != nil) != c.drops || c.drops && a.Diverging.End != 15 {
			t.Errorf("%s: %+v, %+v", name, a, a.Diverging)
		}
	}
}

// The topic has been through a recovery, so the gap at the copy's end looks like a second one.
func TestCopyingATailAgainIsALossOnlyIfTheLeaderLacksIt(t *testing.T) {
	const last = metadata.RecoveryGap
	endsAt := func(e EpochEnd) func(metadata.LeaderEpoch) EpochEnd {
		return func(metadata.LeaderEpoch) EpochEnd { return e }
	}
	f, log := following(last+metadata.EpochGap), LogState{End: 25, HighWatermark: 15, LastEpoch: last}
	for leaders, lost := range map[EpochEnd]bool{{last, 25}: false, {last, 30}: false, {last, 15}: true, {1, 30}: true} {
		x := Fetch{Member: copyMember(3), End: log.End, HighWatermark: log.HighWatermark}
		leader := copyingLeader(f.Epoch, false)
		response, _ := leader.Serve(x, f.NextFetch(log), LeaderLog{End: 30, EndOf: endsAt(leaders)}, time.Unix(1, 0))
		a := f.HandleResponse(response, log, endsAt(EpochEnd{last, log.End}))
		if a.Kind != Truncate || a.To != 15 || a.Keep.Empty() == lost || a.Keep.Loss.Empty() == lost {
			t.Errorf("the leader has %v: %+v", leaders, a)
		}
	}
}

func TestFollowerTruncatesToABatchAcrossItsEnd(t *testing.T) {
	f := following(100)
	for name, c := range map[string]struct {
		log  LogState
		want Action
	}{
		"uncommitted":         {LogState{End: 25, HighWatermark: 10, Eligible: true}, Action{Kind: Truncate, To: 20}},
		"committed, eligible": {LogState{End: 25, HighWatermark: 25, Eligible: true}, Action{Kind: Refuse, To: 20}},
		"compacted":           {LogState{End: 25, HighWatermark: 25, Compacted: 25}, Action{Kind: Recopy}},
		"empty":               {LogState{Start: 25, End: 25, HighWatermark: 25}, Action{Kind: Append}},
		"at the batch":        {LogState{End: 20}, Action{Kind: Append}},
	} {
		a := FetchResponse{To: f.NextFetch(c.log), FirstBase: 20, FirstEnd: 30}
		if got := f.HandleResponse(a, c.log, nil); got.Kind != c.want.Kind || got.To != c.want.To {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
