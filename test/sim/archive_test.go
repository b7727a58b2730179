package sim

import (
	"testing"
	"time"
)

// archives makes short worlds with a store in which a few faults happen often. The seed chooses
// between tiering, backup and both.
func archives(seed uint64, faults ...Fault) Options {
	o := Draw(seed).WithStore().Only(faults...)
	o.Chaos, o.FaultEvery, o.Producers, o.Pace = 3*time.Second, 300*time.Millisecond, 1, 25*time.Millisecond
	o.RaftLag, o.Store.MaxWait, o.Store.KeepPoints = 0, 0, time.Second
	return o
}

// happened keeps a scenario from passing because it no longer gets to its subject.
func happened(t *testing.T, counts map[string]int64) {
	t.Helper()
	t.Log(counts)
	for what, n := range counts {
		if n == 0 && *one == 0 {
			t.Errorf("no world had %s", what)
		}
	}
}

// TestArchiveWins: a leader that lacks archived records gets them before it serves, and what its
// predecessor was still uploading is refused.
func TestArchiveWins(t *testing.T) {
	sum := scenario(t, 72, func(seed uint64) Options {
		o := archives(seed, Unclean, Unclean, StoreSlow)
		o.Topics[0].Partitions, o.Store.RetentionBytes, o.Producers, o.Consumers = 1, -1, 3, 0
		o.FaultEvery, o.Store.LocalBytes = 600*time.Millisecond, 0
		return o
	})
	happened(t, map[string]int64{"a repaired leader": sum.Repairs, "a refused commit": sum.Fenced})
}

// TestArchiveOutlastsDisks: an only replica that returns empty loses nothing that was archived, and
// followers restart at the archive's end, with its producers.
func TestArchiveOutlastsDisks(t *testing.T) {
	sum := scenario(t, 12, func(seed uint64) Options {
		o := archives(seed, Wipe, Wipe, Away, PowerCut, StoreAway)
		o.Topics = []TopicOptions{{Partitions: 1, Replicas: 1, MinInsync: 1}, {Partitions: 1, Replicas: 3, MinInsync: 2}}
		o.Store.Tiered, o.TxnProducers = seed%4 != 0, int(seed%2)*2
		o.Store.Backup = o.Store.Backup || !o.Store.Tiered
		return o
	})
	happened(t, map[string]int64{"a repaired leader": sum.Repairs, "a restarted follower": sum.Restarts})
}

// TestStartPassesTheArchive: records are deleted while uploads are under way, and the next leader
// has not heard of that.
func TestStartPassesTheArchive(t *testing.T) {
	scenario(t, 16, func(seed uint64) Options {
		o := archives(seed, Trim, Handover, Handover, StoreSlow)
		o.Topics[0].Partitions, o.FaultEvery = 1, 400*time.Millisecond
		o.Store.MaxWait = time.Duration(min(seed%4, 1)) * time.Second
		o.Store.Tiered, o.Store.Backup, o.Store.PointEvery = seed%4 == 0, true, 5*time.Second
		o.SegmentBytes, o.Store.PieceBytes, o.MaxLag = 1<<15, 1<<15, 2*time.Second
		return o
	})
}

// TestPointsHoldWholeTransactions: also with compaction, new leaders and lost markers.
func TestPointsHoldWholeTransactions(t *testing.T) {
	sum := scenario(t, 24, func(seed uint64) Options {
		o := archives(seed, KillLeader, PowerCutMany, Resign)
		o.TxnProducers, o.Producers, o.Consumers, o.FaultEvery = 3, 0, 0, 600*time.Millisecond
		o.Store.Backup, o.Store.PointEvery = true, 100*time.Millisecond
		if seed%2 == 0 {
			o.Faults, o.Store.PointEvery, o.Store.MaxWait = []Fault{Handover}, 5*time.Second, 5*time.Second
			o.SegmentBytes, o.Store.PieceBytes, o.Store.LocalBytes = 1<<15, 1<<15, -1
		}
		if o.Topics[0].Compact = seed%3 == 0; o.Topics[0].Compact {
			o.DeleteRetention, o.SegmentBytes = time.Millisecond, 1024
		}
		return o
	})
	happened(t, map[string]int64{"a complete point": sum.Points})
}

// TestSweepsKeepWhatIsNeeded: uploads, merges, retention and deleted topics leave garbage, while
// requests land late and controllers change.
func TestSweepsKeepWhatIsNeeded(t *testing.T) {
	sum := scenario(t, 12, func(seed uint64) Options {
		o := archives(seed, StoreSlow, StoreFlaky, Resign, KillRaft, Recreate, Trim)
		o.FaultEvery = 600 * time.Millisecond
		if seed%4 == 0 { // many small pieces in one segment
			o.SegmentBytes, o.Store.PieceBytes, o.Store.RetentionBytes, o.Store.LocalBytes = 1<<16, 1<<16, -1, -1
			o.Faults, o.Chaos = []Fault{Resign}, 5*time.Second
		}
		return o
	})
	happened(t, map[string]int64{"a deleted object": sum.Swept, "a merge": sum.Merges})
}
