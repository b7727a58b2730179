package mirror

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
)

// txns returns the open and the aborted transactions of the log.
func (l *memLog) txns() (open []OpenTxn, aborted map[OpenTxn]int64) {
	aborted = map[OpenTxn]int64{} // the offsets of their markers
	for _, b := range l.batches {
		i := slices.IndexFunc(open, func(t OpenTxn) bool { return t.ProducerID == b.ProducerID() })
		switch kind, _, _ := batch.ParseControl(b); {
		case kind.EndsTxn() && i >= 0:
			if kind == batch.ControlAbort {
				aborted[open[i]] = b.BaseOffset()
			}
			open = slices.Delete(open, i, i+1)
		case b.Transactional() && !b.Control() && i < 0:
			open = append(open, OpenTxn{b.ProducerID(), b.BaseOffset()})
		}
	}
	return open, aborted
}

func (l *memLog) OpenTxns() ([]OpenTxn, error) {
	open, _ := l.txns()
	return open, nil
}

func (l *memLog) stable() int64 {
	if open, _ := l.txns(); len(open) > 0 {
		return open[0].First
	}
	return l.end
}

// Read returns one batch at a time.
func (l *memLog) Read(from int64, _ bool) (LogPage, error) {
	page := LogPage{Start: l.start, HighWatermark: l.end}
	i := slices.IndexFunc(l.batches, func(b batch.Batch) bool { return b.NextOffset() > from })
	switch {
	case from < l.start:
	case i < 0:
		page.EmptyTo = l.end
	default:
		page.Records = l.batches[i]
	}
	_, aborted := l.txns()
	for t, marker := range aborted {
		if marker >= from {
			page.Aborted.Add(t.ProducerID, t.First)
		}
	}
	return page, nil
}

// memSource is a memLog as a SourceLog.
type memSource struct {
	*memLog
	open []OpenTxn
}

func (s memSource) OpenTxns() []OpenTxn { return s.open }

// compactedFixture is a followerFixture for a compacted topic, which also runs the checks that gaps
// require.
type compactedFixture struct {
	*followerFixture
	rules     LogStartPolicy
	retention time.Duration // the source's delete.retention.ms
	compacts  bool          // the source compacts, even if the mirror topic does not
	stillOpen []OpenTxn     // the open transactions that the source reports
}

func newCompactedFixture(t *testing.T) *compactedFixture {
	c := &compactedFixture{
		followerFixture: newFollowerFixture(t),
		rules:           LogStartPolicy{Follows: true, Delay: time.Hour}, retention: time.Hour,
	}
	c.local.compacted = true
	return c
}

// put writes a batch for each text at the source: "k=v" is a value and "k" a tombstone, with a
// prefix such as "7:" in a transaction of that producer. "7:commit" and "7:abort" are markers.
func (c *compactedFixture) put(texts ...string) {
	for _, text := range texts {
		o := batch.BuilderOptions{}
		if id, rest, inTxn := strings.Cut(text, ":"); inTxn {
			o, text = batch.BuilderOptions{ProducerID: int64(id[0] - '0'), Transactional: true}, rest
		}
		r := batch.Record{Timestamp: c.now.UnixMilli(), Key: []byte(text)}
		if key, value, ok := strings.Cut(text, "="); ok {
			r.Key, r.Value = []byte(key), []byte(value)
		}
		w := batch.NewBuilder(o)
		_ = w.Append(r) // Build returns the error
		b, err := w.Build()
		if err != nil {
			c.t.Fatal(err)
		}
		if text == "commit" || text == "abort" {
			b = batch.EndTxnMarker(batch.TxnMarker{ProducerID: o.ProducerID, Commit: text == "commit", Timestamp: r.Timestamp})
		}
		b.SetBaseOffset(c.source.end)
		b.SetLeaderEpoch(0)
		c.source.batches, c.source.end = append(c.source.batches, b), b.NextOffset()
	}
}

func (c *compactedFixture) clean(offsets ...int64) {
	for _, offset := range offsets {
		c.source.remove(offset, offset+1)
	}
}

func (c *compactedFixture) sourceLog() SourceLog { return memSource{&c.source, c.stillOpen} }

// copyTo copies the source's batches below an offset.
func (c *compactedFixture) copyTo(end int64) *Failure {
	c.t.Helper()
	for range 8 {
		compacts := c.local.compacted || c.compacts
		c.SetSourceCleanup(SourceCleanupConfig{Known: true, Compacts: compacts, DeleteRetention: c.retention})
		q := c.NextRequest(c.local.State())
		var s FollowerStep
		if q.Check {
			s = c.HandleDivergenceCheck(c.now, DivergenceCheckResponse{Request: q, Epoch: -1, Start: c.source.start, End: c.source.end}, &c.local)
		} else {
			r := FetchResponse{Request: q, Start: c.source.start, End: c.source.end, OutOfRange: q.From < c.source.start}
			for _, b := range c.source.batches {
				if b.NextOffset() > q.From && b.BaseOffset() < end {
					r.Records = append(r.Records, b...)
				}
			}
			s = c.HandleFetch(c.now, r, &c.local)
		}
		if s.OpenTxns != nil {
			var err error
			if s.Failure, err = s.OpenTxns.Run(&c.local, c.sourceLog()); err != nil {
				c.t.Fatal(err)
			}
		}
		if s.Failure != nil {
			return s.Failure
		}
		c.apply(s)
	}
	return nil
}

func (c *compactedFixture) copyAll() {
	c.t.Helper()
	if f := c.copyTo(c.source.end); f != nil || c.local.end != c.source.end {
		c.t.Fatalf("copied to %d of %d: %+v", c.local.end, c.source.end, f)
	}
}

func (c *compactedFixture) comparison() *KeyComparison {
	c.t.Helper()
	k := c.KeyComparison(c.local.State())
	if k == nil || !c.Progress(c.now, c.local.State()).KeysUnchecked {
		c.t.Fatalf("no comparison is due, with %+v", c.local.risk)
	}
	return k
}

// stepUntil takes steps of a comparison until it has reached a phase.
func (c *compactedFixture) stepUntil(k *KeyComparison, phase comparisonPhase) error {
	for k.phase != phase {
		if _, err := k.Step(&c.local, c.sourceLog()); err != nil {
			return err
		}
	}
	return nil
}

// wantResult finishes the comparison. failure is a part of the expected reason, or "" for none.
func (c *compactedFixture) wantResult(failure string) {
	c.t.Helper()
	k := c.comparison()
	if err := c.stepUntil(k, compared); err != nil {
		c.t.Fatal(err)
	}
	f := c.FinishKeyComparison(k, c.rules, c.local.State())
	if (f != nil) != (failure != "") || c.NeedsKeyComparison() != (f != nil) ||
		f != nil && (f.Reason != FailureTombstonesMissed || !f.FromScratch || !strings.Contains(f.Text, failure)) {
		c.t.Fatalf("got %+v, want the failure %q", f, failure)
	}
}

func TestKeyComparisonFindsExactlyTheDeletedKeys(t *testing.T) {
	const deleted = "deleted the key of offset"
	for name, test := range map[string]struct {
		copied, later string
		cleaned       []int64
		failure       string
	}{
		"a missed tombstone":          {"a=1 b=1", "a c=1", []int64{0, 2}, deleted + " 0"},
		"a copied tombstone":          {"a=1 b=1", "a=2 a c=1", []int64{0, 2}, ""},
		"a newer value":               {"a=1 b=1", "a a=2", []int64{0, 2}, ""},
		"a key that was never copied": {"a=1", "b=1 b c=1", []int64{1, 2}, ""},
		"an expired copied tombstone": {"a=1 a b=1", "c=1 c=2", []int64{0, 1, 3}, ""},
		"an aborted value":            {"7:a=1 7:abort b=1", "c=1 c=2", []int64{0, 3}, ""},
		"an aborted newer value":      {"a=1 7:a=2 7:abort b=1", "a c=1", []int64{0, 1, 4}, deleted + " 0"},
		"a committed value":           {"7:a=1 7:commit b=1", "a c=1", []int64{0, 3}, deleted + " 0"},
		"the last of many keys":       {"a=1 b=1 c=1 d=1", "a=2 b=2 c=2 d e=1", []int64{0, 1, 2, 3, 7}, deleted + " 3"},
		"many keys with newer values": {"a=1 b=1 c=1", "a=2 a=3 b=2 c=2", []int64{0, 1, 2, 3}, ""},
	} {
		for _, variant := range []string{"at once", "new leader", "policy not copied", "little memory"} {
			t.Run(name+", "+variant, func(t *testing.T) {
				c := newCompactedFixture(t)
				c.local.compacted = variant != "policy not copied"
				c.put(strings.Fields(test.copied)...)
				c.copyAll()
				c.put(strings.Fields(test.later)...)
				c.clean(test.cleaned...)
				c.copyAll()
				switch variant {
				case "new leader":
					c.restart(0)
					c.copyAll()
				case "little memory":
					c.comparison().maxKeys = 1
				}
				c.wantResult(test.failure)
			})
		}
	}
}

// A partition whose keys have not been compared yet is not caught up and cannot be cut over, under
// any leader.
func TestGapIsAppendedOnlyAfterStaleKeyRiskIsStored(t *testing.T) {
	c := newCompactedFixture(t)
	c.put("a=1", "a=2", "b=1")
	c.clean(0)
	c.copyAll()
	if c.NeedsKeyComparison() {
		t.Error("a gap in the first response makes the partition suspect")
	}
	for range 2 { // the second time, the metadata still has the first risk
		c.put("c=1", "c=2")
		c.clean(c.source.end - 2)
		r := FetchResponse{Request: c.NextRequest(c.local.State()), End: c.source.end, Records: c.source.batches[len(c.source.batches)-1]}
		if s := c.HandleFetch(c.now, r, &c.local); len(s.Batches) > 0 || s.Wait == nil {
			t.Fatalf("with %+v stored, the step is %+v", c.local.risk, s)
		}
		c.copyAll()
		c.wantResult("")
	}
}

func TestKeyComparisonWaitsForRecordsThatReplacedAValue(t *testing.T) {
	c := newCompactedFixture(t)
	c.put("a=1")
	c.copyAll()
	c.put("b=1", "b=2")
	c.clean(1)
	c.copyAll()
	c.put("a=2")
	c.clean(0)
	if err := c.stepUntil(c.comparison(), compared); !errors.Is(err, ErrNotReadableYet) {
		t.Fatal(err)
	}
	c.copyAll()
	c.wantResult("")
}

// The source's cleaner stops at an open transaction, but a truncation there can reopen one.
func TestKeyComparisonWaitsForTransactionStartedBeforeGap(t *testing.T) {
	c := newCompactedFixture(t)
	c.put("a=1", "7:b=1")
	c.copyAll()
	c.put("c=1", "c=2")
	c.clean(2)
	c.copyAll()
	if c.KeyComparison(c.local.State()) != nil || !c.NeedsKeyComparison() {
		t.Fatal("the keys are compared, or count as checked, while the transaction is open")
	}
	c.put("7:abort")
	c.copyAll()
	c.wantResult("")
}

func TestNewGapRestartsKeyComparison(t *testing.T) {
	c := newCompactedFixture(t)
	c.put("a=1")
	c.copyAll()
	c.put("b=1", "b=2")
	c.clean(1)
	c.copyAll()
	first := c.comparison()
	if err := c.stepUntil(first, compared); err != nil {
		t.Fatal(err)
	}
	c.put("a", "c=1")
	c.clean(0, 3)
	c.copyAll()
	c.FinishKeyComparison(first, c.rules, c.local.State())
	c.wantResult("deleted the key of offset 0")
}

func TestKeyComparisonToleratesConcurrentLocalCompaction(t *testing.T) {
	c := newCompactedFixture(t)
	c.put("a=1", "b=1", "a")
	c.copyAll()
	c.put("c=1", "c=2")
	c.clean(0, 2, 3)
	c.copyAll()
	if _, err := c.comparison().Step(&c.local, c.sourceLog()); err != nil || len(c.comparison().suspects) != 1 {
		t.Fatal(err, c.comparison().suspects)
	}
	c.local.remove(0, 1)
	c.local.remove(2, 3)
	c.wantResult("")
}

func TestKeyComparisonFindsMissedTombstoneOnAnotherSourceReplica(t *testing.T) {
	c := newCompactedFixture(t)
	c.put("a=1")
	c.copyAll()
	c.put("a", "b=1")
	uncleaned := slices.Clone(c.source.batches)
	c.clean(0, 1)
	c.copyAll()
	c.source.batches = uncleaned
	c.wantResult("deleted the key of offset 1")
}

func TestKeysBelowSourceLogStartFailPartitionUnlessTrimIsPending(t *testing.T) {
	const unknown = "unknown whether that key was deleted"
	missTrim := func(follows bool) *compactedFixture {
		c := newCompactedFixture(t)
		c.rules.Follows = follows
		c.put("a=1", "b=1")
		c.copyAll()
		c.put("a", "b=2")
		c.source.trim(3)
		c.copyAll()
		return c
	}
	missTrim(false).wantResult(unknown)

	c := missTrim(true)
	c.wantResult("")
	stored := c.StaleKeyRisk(c.rules, c.local.State()).StoreIn(metadata.MirrorPartition{})
	if c.local.risk = StaleKeyRiskOf(stored); c.local.risk != (StaleKeyRisk{At: 1}) {
		t.Fatalf("the metadata gets %+v", stored)
	}
	trimmed := c.local.State()
	trimmed.Start = 3
	if c.StaleKeyRisk(c.rules, trimmed) != (StaleKeyRisk{}) {
		t.Error("the suspicion outlives its records")
	}
	c.restart(0)
	c.rules.Follows = false
	c.copyAll()
	c.StaleKeyRisk(c.rules, c.local.State())
	c.wantResult(unknown)

	for outage, failure := range map[time.Duration]string{time.Minute: "", time.Hour: unknown} {
		c := newCompactedFixture(t)
		c.rules.Follows = false
		c.put("a=1", "b=1")
		c.copyAll()
		c.source.trim(1)
		c.put("c=1", "c=2")
		c.clean(2)
		c.now = c.now.Add(outage)
		c.restart(0)
		c.copyAll()
		c.wantResult(failure)
	}
}

func TestTrimOfUncompactedTopicNeedsNoKeyComparison(t *testing.T) {
	c := newCompactedFixture(t)
	c.local.compacted = false
	c.put("a=1")
	c.copyAll()
	c.put("a", "b=1")
	c.source.trim(2)
	c.copyAll()
	if c.NeedsKeyComparison() {
		t.Error("the partition is suspect")
	}
}

func TestGapThatMayContainTxnMarkerFailsPartition(t *testing.T) {
	const passes, anew = -1, 0
	trim := func(to int64) func(*compactedFixture) {
		return func(c *compactedFixture) { c.local.compacted = false; c.source.trim(to) }
	}
	away := func(d time.Duration, cleaned ...int64) func(*compactedFixture) {
		return func(c *compactedFixture) { c.now = c.now.Add(d); c.restart(0); c.clean(cleaned...) }
	}
	for name, test := range map[string]struct {
		copied, later string
		remove        func(*compactedFixture)
		at            int64
	}{
		"trimmed, and the producer goes on": {"x=1 7:a=1", "7:abort 7:b=1 7:commit", trim(3), 1},
		"trimmed, and the producer is gone": {"x=1 7:a=1", "7:commit", trim(3), 1},
		"trimmed, with two transactions":    {"x=1 8:b=1 7:a=1 8:commit", "7:abort x=2", trim(5), anew},
		"trimmed, with none open":           {"7:a=1 7:commit", "7:b=1 7:abort x=1", trim(4), passes},
		"trimmed, and still open": {"x=1 7:a=1", "x=2 x=3", func(c *compactedFixture) {
			trim(3)(c)
			c.stillOpen = []OpenTxn{{7, 1}}
		}, passes},
		"cleaned":                    {"x=1 7:a=1", "7:abort 7:b=1 7:commit", away(time.Hour, 1, 2), anew},
		"cleaned, with a batch left": {"7:a=1 7:b=1", "a=2 7:commit a=3", away(time.Hour, 0, 2), passes},
		"cleaned after the marker":   {"x=1 7:a=1", "7:abort x=2 x=3", away(time.Hour, 1, 3), passes},
		"cleaned in a short pause":   {"x=1 7:a=1", "x=2 7:abort x=3", away(time.Minute, 1, 2), passes},
		"cleaned with a lowered setting": {"x=1 7:a=1", "7:abort x=2", func(c *compactedFixture) {
			away(time.Minute, 1, 2)(c)
			c.retention = time.Second
		}, anew},
		"emptied": {"x=1 7:a=1", "7:abort x=2", func(c *compactedFixture) {
			c.source.batches[2] = batch.WithoutRecords(c.source.batches[2])
			c.clean(1)
		}, anew},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCompactedFixture(t)
			c.put(strings.Fields(test.copied)...)
			c.copyAll()
			c.put(strings.Fields(test.later)...)
			test.remove(c)
			if test.at != passes {
				end := c.local.end
				f := c.copyTo(c.source.end)
				if f == nil || f.At != test.at && !f.FromScratch || f.FromScratch != (test.at == anew) || c.local.end != end ||
					!strings.Contains(f.Text, "producer 7") {
					t.Fatalf("%+v, with the log at %d", f, c.local.end)
				}
				c.local.truncate(test.at)
				c.restart(0)
			}
			c.copyAll()
		})
	}
}

func TestSlowInitialSyncToleratesCompactionWithinTransactions(t *testing.T) {
	c := newCompactedFixture(t)
	for i := range 10 {
		c.put(fmt.Sprint("7:a=", i), fmt.Sprint("b=", i), "7:commit")
	}
	c.now = c.now.Add(24 * time.Hour)
	for at := int64(0); at < 27; at += 3 { // each response ends inside a transaction
		if f := c.copyTo(at + 1); f != nil || c.local.end != at+1 {
			t.Fatalf("at %d: %+v", c.local.end, f)
		}
		c.clean(at, at+1)
		c.now = c.now.Add(30 * time.Minute)
	}
	c.copyAll()
	c.wantResult("")
}

func TestFailureWithUncheckedKeysRequiresFullRebuild(t *testing.T) {
	failed := metadata.MirrorPartition{Cause: metadata.MirrorFailureDiverged, At: 7, Reason: "why"}
	got := StaleKeyRisk{Unchecked: true, At: 3}.StoreIn(failed)
	failed.FromScratch = true
	if got != failed || StaleKeyRiskOf(got) != (StaleKeyRisk{}) {
		t.Errorf("the metadata gets %+v", got)
	}
}

func TestUncheckedKeysBlockCutoverAndAreReported(t *testing.T) {
	for _, stored := range []bool{false, true} { // the leader's report and the image may each be the newer
		c := newFakeCluster(t, sourceTopic("a", 1))
		c.poll()
		look := idleInput(c.now.Add(CutoverQuietPeriod))
		if stored {
			c.fail("a", StaleKeyRisk{Unchecked: true, At: 3}.StoreIn(metadata.MirrorPartition{}))
		} else {
			p := look.Progress[a0]
			p.KeysUnchecked = true
			look.Progress[a0] = p
		}
		if s := Status(c.im, c.target().Mirror, look.BrokerReports, StatusOptions{}); s.UncheckedPartitions != 1 {
			t.Errorf("the status is %+v", s)
		}
		if losses := c.target().FailoverLosses(BrokerReports{}); stored && losses[0].Reason != uncheckedKeys {
			t.Errorf("a failover lists %+v", losses)
		}
		var checker CutoverChecker
		target := c.cutover(false)
		checker.Check(target, idleInput(c.now))
		wantNotes(t, checker.Check(target, look).Waiting, "deleted keys may still be here")
	}
}

func TestKeepRecordsCutoverWaitsForUnverifiedTrimmedKeys(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1))
	c.poll()
	c.fail("a", StaleKeyRisk{At: 3}.StoreIn(metadata.MirrorPartition{}))
	var checker CutoverChecker
	target := c.cutover(false)
	checker.Check(target, idleInput(c.now))
	wantNotes(t, checker.Check(target, idleInput(c.now.Add(CutoverQuietPeriod))).Waiting)
	keeping := *target.Topics[0]
	keeping.Deletions, target.Topics = metadata.CutoverDeleteNothing, []*metadata.MirrorTopic{&keeping}
	wantNotes(t, checker.Check(target, idleInput(c.now.Add(CutoverQuietPeriod))).Waiting, "keys below offset 3")
}
