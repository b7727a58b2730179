package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// keyed is a batch of one record at an offset. An empty value is a tombstone; a producer above 0 is in a transaction.
func keyed(t *testing.T, offset int64, key, value string, producer int64) batch.Batch {
	t.Helper()
	w := batch.NewBuilder(batch.BuilderOptions{
		BaseOffset: offset, HasProducer: producer > 0, Transactional: producer > 0, ProducerID: producer,
	})
	r := batch.Record{Timestamp: testTime.UnixMilli(), Key: []byte(key)}
	if value != "" {
		r.Value = []byte(value)
	}
	if err := w.Append(r); err != nil {
		t.Fatal(err)
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestOldLogOfRebuildSurvivesReplayOfEarlierImages(t *testing.T) {
	s := newTestBroker(t, vfs.NewMem(1))
	s.register()
	s.topic("t", 1, nil)
	if err := s.dirs.QuarantineForRebuild(files.TopicPartition{Topic: "t"}, s.im.Index()+2); err != nil {
		t.Fatal(err)
	}
	for i, want := range []bool{true, false} {
		s.topic(fmt.Sprint("other", i), 1, nil)
		s.strays.checkAll(t.Context())
		if s.dirs.HasPreRebuildLogs() != want {
			t.Errorf("after %d more images: %v", i+1, s.StrayLogs())
		}
	}
}

// The old log knows of a loss in epoch 3, and the rebuilt log is in sync.
func TestOldLogOfRebuildIsKeptOnlyIfItMayBeTheLastCopy(t *testing.T) {
	for name, c := range map[string]struct {
		inherits      int32
		holding       StrayCoverage
		unclean       bool
		deletesTopic  bool
		stays, isKept bool
	}{
		"only the old loss":          {inherits: 3, holding: CoverageComplete},
		"a new one":                  {inherits: 4, holding: CoverageComplete, stays: true, isKept: true},
		"that only the leader knows": {holding: CoverageCommittedRecordsLost, stays: true, isKept: true},
		"that the topic accepts":     {inherits: 4, holding: CoverageCommittedRecordsLost, unclean: true, stays: true},
		"a deleted topic":            {deletesTopic: true},
	} {
		s, p := tenRecords(t, map[string]string{"unclean.leader.election.enable": fmt.Sprint(c.unclean)}, 2, 1)
		err := s.inheritLossPoint(p, incomplete.LossPoint{Epoch: 3})
		s.rebuildLog(t.Context(), p)
		if err := errors.Join(err, s.inheritLossPoint(s.get("t", 0), incomplete.LossPoint{Epoch: c.inherits})); err != nil {
			t.Fatal(err)
		}
		if c.deletesTopic {
			s.apply(metadata.DeleteTopic{ID: p.TopicID()})
		}
		s.strays.checkCoverage = func(context.Context, metadata.BrokerID, StrayCoverageRequest) (StrayCoverage, error) {
			return c.holding, nil
		}
		s.strays.checkAll(t.Context())
		s.restart()
		if all := s.StrayLogs(); (len(all) == 1) != c.stays || c.stays && all[0].HasKeepFile != c.isKept || s.dirs.HasPreRebuildLogs() {
			t.Errorf("%s: %+v", name, all)
		}
	}
}

// Compacted replicas are compared by the last committed value of each key, in bounded memory.
func TestCompactedLogsAreComparedInParts(t *testing.T) {
	const keys = compactedKeys
	abort := batch.EndTxnMarker(batch.TxnMarker{ProducerID: 7, Timestamp: testTime.UnixMilli()})
	abort.SetBaseOffset(keys + 1)
	abort.SetLeaderEpoch(0)
	open, tombstone := keyed(t, keys, "k", "v", 7), keyed(t, keys, "123", "", 0)
	stillOpen := slices.Concat(open, keyed(t, keys+1, "next", "v", 0))
	for name, c := range map[string]struct {
		leader, follower []byte
		want             string
	}{
		"the same":                 {tombstone, tombstone, ""},
		"open on both":             {stillOpen, stillOpen, ""},
		"aborted and compacted":    {nil, slices.Concat(open, abort), ""},
		"leader missed a deletion": {nil, tombstone, "has more keys than this replica"},
		"follower missed one":      {tombstone, nil, "this replica has more keys"},
		"follower missed a marker": {nil, open, "this replica missed the end"},
		"leader missed a marker":   {open, nil, "the leader's replica is the incorrect one"},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := newCompactedPair(t, c.leader, c.follower)
			var found *DivergentRange
			for week := range 10 { // there are five parts
				reads := x.compareFor(time.Hour)
				d := x.p.DivergentRange()
				if reads == 0 || reads > 3 || found != nil && d == nil {
					t.Errorf("%s, week %d: %d reads, %+v after %+v", name, week, reads, d, found)
				}
				if week >= 4 && ((d == nil) != (c.want == "") || d != nil && !strings.Contains(d.Reason, c.want)) {
					t.Errorf("%s, week %d: %+v", name, week, d)
				}
				found = d
				time.Sleep(x.tables.o.Interval)
			}
		})
	}
}

func TestCompactedComparisonLimitsRetriesWithoutChecksum(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(KeyChecksumRequest, *KeyChecksumResponse)
		reads    int
		compared bool
	}{
		"no part fits":          {func(_ KeyChecksumRequest, a *KeyChecksumResponse) { a.Sum.TooLarge = true }, 1 + maxPartTries, false},
		"the log is unreadable": {func(_ KeyChecksumRequest, a *KeyChecksumResponse) { a.Outcome = KeyChecksumRejected }, 11, false},
		"an earlier release": {func(q KeyChecksumRequest, a *KeyChecksumResponse) {
			a.Sum.TooLarge = a.Sum.TooLarge || a.Sum.Keys > max(57, q.To/int64(q.Parts))
		}, 4, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := newCompactedPair(t, nil, nil)
			x.change = c.change
			for range 5 {
				reads := x.compareFor(24 * time.Hour)
				if last := x.tables.last[x.p]; reads == 0 || reads > c.reads || (last.part.Parts > 0) != c.compared || last.difference != nil {
					t.Errorf("%s: %d reads, %+v", name, reads, last)
				}
				time.Sleep(x.tables.o.Interval)
			}
		})
	}
}

const compactedKeys = 300

// compactedReplica has a compacted log with compactedKeys keys, then tail, then one more key.
func compactedReplica(t *testing.T, id uuid.UUID, tail []byte, replicas ...metadata.BrokerID) (*testBroker, *Partition) {
	s := newTestBroker(t, vfs.NewMem(1))
	s.register()
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}}, metadata.CreateTopic{
		ID: id, Name: "t", Partitions: [][]metadata.BrokerID{replicas}, Configs: map[string]string{"cleanup.policy": "compact"},
	})
	var log []byte
	for i := range int64(compactedKeys) {
		log = append(log, keyed(t, i, fmt.Sprint(i), "v", 0)...)
	}
	p := s.get("t", 0)
	end, err := p.log.AppendAsFollower(0, slices.Concat(log, tail, keyed(t, compactedKeys+2, "last", "v", 0)))
	if err != nil {
		t.Fatal(err)
	}
	p.log.SetHighWatermark(end)
	return s, p
}

// compactedPair is a follower that compares its compacted log with a leader's.
type compactedPair struct {
	t      *testing.T
	p      *Partition
	tables *CompactedLogComparer
	change func(KeyChecksumRequest, *KeyChecksumResponse) // alters the leader's responses
	reads  int
}

func newCompactedPair(t *testing.T, leaderTail, followerTail []byte) *compactedPair {
	id := newID()
	leading, _ := compactedReplica(t, id, leaderTail, 1)
	following, p := compactedReplica(t, id, followerTail, 2, 1)
	following.fetchers.mu.of[p] = &followedPartition{}
	t.Cleanup(func() { delete(following.fetchers.mu.of, p) })
	x := &compactedPair{t: t, p: p, change: func(KeyChecksumRequest, *KeyChecksumResponse) {}}
	var leader *CompactedLogComparer
	o := CompactedLogComparerOptions{BytesPerSecond: 1 << 20, keyBytes: 100 * 24}
	o.Send = func(_ context.Context, _ metadata.BrokerID, q KeyChecksumRequest) (KeyChecksumResponse, error) {
		a := leader.HandleRequest(q)
		if a.Outcome != KeyChecksumPending {
			x.reads++
			x.change(q, &a)
		}
		return a, nil
	}
	leader, x.tables = NewCompactedLogComparer(leading.Set, o), NewCompactedLogComparer(following.Set, o)
	t.Cleanup(testkit.Run(t, func(ctx context.Context) error { leader.serve(ctx); return nil }))
	return x
}

// compareFor runs the follower's comparisons, and returns how often the leader has read its log.
func (x *compactedPair) compareFor(d time.Duration) int {
	ctx, cancel := context.WithTimeout(x.t.Context(), d)
	defer cancel()
	x.reads = 0
	x.tables.runComparisons(ctx)
	return x.reads
}
