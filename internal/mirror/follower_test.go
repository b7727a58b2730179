package mirror

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/incomplete"
)

// memLog is a log in memory. It serves as the source and as the local log.
type memLog struct {
	start, end int64
	batches    []batch.Batch
	compacted  bool
	appendedAt time.Time
	risk       StaleKeyRisk // as stored
	holes      incomplete.Range
}

func (l *memLog) State() LogState {
	s := LogState{
		Start: l.start, End: l.end, HighWatermark: l.end, LastEpoch: -1, Compacted: l.compacted,
		DeleteRetention: time.Hour, Stable: l.stable(), StaleKeyRisk: l.risk, Holes: l.holes,
	}
	if len(l.batches) > 0 {
		s.LastEpoch = l.batches[len(l.batches)-1].LeaderEpoch()
	}
	return s
}

func (l *memLog) EndOf(epoch int32) (int32, int64, error) {
	found := int32(-1)
	for _, b := range l.batches {
		if b.LeaderEpoch() > epoch && found < 0 {
			return -1, -1, nil
		} else if b.LeaderEpoch() > epoch {
			return found, b.BaseOffset(), nil
		}
		found = b.LeaderEpoch()
	}
	return found, l.end, nil
}

func (l *memLog) Last() (batch.Batch, error) { return l.batches[len(l.batches)-1], nil }
func (l *memLog) LastAppend() time.Time      { return l.appendedAt }

func (l *memLog) BatchAt(offset int64) (batch.Batch, error) {
	return l.batches[slices.IndexFunc(l.batches, func(b batch.Batch) bool { return b.NextOffset() > offset })], nil
}

// write appends one batch of n records for each value.
func (l *memLog) write(epoch int32, n int, values ...string) {
	for _, v := range values {
		w := batch.NewBuilder(batch.BuilderOptions{BaseOffset: l.end, LeaderEpoch: epoch})
		for range n {
			_ = w.Append(batch.Record{Timestamp: -1, Value: []byte(v)}) // cannot fail without a limit
		}
		b, _ := w.Build()
		l.batches, l.end = append(l.batches, b), b.NextOffset()
	}
}

func (l *memLog) remove(from, to int64) {
	l.batches = slices.DeleteFunc(l.batches, func(b batch.Batch) bool {
		return b.BaseOffset() >= from && b.NextOffset() <= to
	})
}

func (l *memLog) truncate(to int64) { l.remove(to, l.end); l.end = to }
func (l *memLog) trim(to int64)     { l.remove(0, to); l.start = to }

// followerFixture is a Follower under test, with the source's log and the local log.
type followerFixture struct {
	*Follower
	t              *testing.T
	source, local  memLog
	now            time.Time
	missed         int64
	noEpochs       bool // the source responds like one with old message formats
	multiPartition bool // every fetch includes other partitions, so Conclusive is false
}

func newFollowerFixture(t *testing.T) *followerFixture {
	c := &followerFixture{t: t, now: time.UnixMilli(1_700_000_000_000)}
	c.restart(0)
	return c
}

func (c *followerFixture) restart(sourceEpoch int32) {
	c.Follower = NewFollower(10 * time.Second)
	c.SetSourceEpoch(sourceEpoch)
	c.SetStaleKeyRisk(c.local.risk)
}

func (c *followerFixture) step() FollowerStep {
	q := c.NextRequest(c.local.State())
	if q.Check {
		r := DivergenceCheckResponse{Request: q, Epoch: -1, EpochEnd: -1, Start: c.source.start, End: c.source.end}
		if !c.noEpochs {
			r.Epoch, r.EpochEnd, _ = c.source.EndOf(q.Epoch)
		}
		return c.apply(c.HandleDivergenceCheck(c.now, r, &c.local))
	}
	r := FetchResponse{Request: q, Start: c.source.start, End: c.source.end, Conclusive: !c.multiPartition}
	r.OutOfRange = q.From < r.Start || q.From > r.End
	for _, b := range c.source.batches {
		if b.NextOffset() > q.From && !r.OutOfRange {
			r.Records = append(r.Records, b...)
		}
	}
	return c.apply(c.HandleFetch(c.now, r, &c.local))
}

func (c *followerFixture) apply(s FollowerStep) FollowerStep {
	c.local.risk = c.gaps.risk
	for p := s.Batches; len(p) > 0; {
		b, rest, err := batch.SplitFirst(p)
		if err != nil || b.Check() != nil || b.BaseOffset() < c.local.end || b.LeaderEpoch() > s.Epoch {
			c.t.Fatalf("a log that ends at %d is given %x", c.local.end, p)
		}
		c.local.batches, c.local.end, c.local.appendedAt, p = append(c.local.batches, b), b.NextOffset(), c.now, rest
	}
	c.missed += s.Missed
	return s
}

// run takes enough steps for any check, and returns the failure that ends them.
func (c *followerFixture) run() *Failure {
	for range 8 {
		if s := c.step(); s.Failure != nil {
			return s.Failure
		}
	}
	return nil
}

func (c *followerFixture) catchUp() {
	c.t.Helper()
	if f := c.run(); f != nil || c.local.end != c.source.end || !c.IsLogVerified() {
		c.t.Fatalf("copied to %d of %d, verified %v: %+v", c.local.end, c.source.end, c.IsLogVerified(), f)
	}
}

func (c *followerFixture) wantFailure(reason FailureReason, at int64) {
	c.t.Helper()
	end := c.local.end
	anew := at == 0 || c.local.State().Compacted
	if f := c.run(); f == nil || f.Reason != reason || f.At != at || f.FromScratch != anew || c.local.end != end {
		c.t.Fatalf("%+v with the log at %d, want %s at %d and the log at %d", f, c.local.end, reason, at, end)
	}
}

func TestFollowerCopiesBatchesUnchanged(t *testing.T) {
	c := newFollowerFixture(t)
	if p := c.Progress(c.now, c.local.State()); p.Known || p.Lag >= 0 || p.BytesLeft >= 0 {
		t.Errorf("before any answer: %+v", p)
	}
	for epoch := range int32(3) {
		c.source.write(500*epoch, 3, "a", "b")
		c.SetSourceEpoch(500 * epoch)
		c.catchUp()
	}
	if !slices.EqualFunc(c.local.batches, c.source.batches, func(a, b batch.Batch) bool { return bytes.Equal(a, b) }) {
		t.Error("the batches differ")
	}
}

func TestFollowerFailsWhenTheSourceLosesRecords(t *testing.T) {
	for name, test := range map[string]struct {
		lose func(*followerFixture)
		at   int64
	}{
		"unclean election": {func(c *followerFixture) {
			c.source.truncate(5)
			c.SetSourceEpoch(5)
		}, 5},
		"and the source has grown": {func(c *followerFixture) {
			c.source.truncate(5)
			c.source.write(5, 9, "x")
			c.SetSourceEpoch(5)
		}, 5},
		"epochs that only one has": {func(c *followerFixture) {
			c.source.truncate(1)
			c.source.write(1, 9, "x")
			c.source.write(3, 1, "x")
			c.SetSourceEpoch(5)
		}, 1},
		"without an election": {func(c *followerFixture) { c.source.truncate(5) }, 5},
		"rewritten in one epoch": {func(c *followerFixture) {
			c.source.truncate(5)
			c.source.write(4, 9, "x")
			c.ScheduleDivergenceCheck()
		}, 0},
		"old formats, shorter": {func(c *followerFixture) {
			c.noEpochs = true
			c.source.truncate(3)
		}, 3},
		"all in a later epoch": {func(c *followerFixture) {
			c.source.truncate(0)
			c.source.write(5, 9, "c")
			c.SetSourceEpoch(5)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFollowerFixture(t)
			c.source.write(0, 1, "a", "a")
			c.source.write(2, 1, "b", "b")
			c.source.write(4, 1, "c", "c")
			c.SetSourceEpoch(4)
			c.catchUp()
			test.lose(c)
			c.wantFailure(FailureDiverged, test.at)
			c.local.truncate(test.at)
			c.restart(c.sourceEpoch)
			c.catchUp()
		})
	}
}

func TestFollowerWaitsGracePeriodForStaleLeader(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(1, 1, "a")
	c.source.write(2, 1, "b")
	c.SetSourceEpoch(2)
	c.catchUp()
	c.source.truncate(1)
	c.SetSourceEpoch(1)
	if f := c.run(); f != nil || c.IsLogVerified() {
		t.Fatal(f)
	}
	c.now = c.now.Add(10 * time.Second)
	c.wantFailure(FailureDiverged, 1)

	c.local.write(10_002, 1, "written after a failover")
	c.restart(1)
	c.wantFailure(FailureDiverged, 1)
}

func TestFollowerAcceptsEpochsThatWereCompactedAway(t *testing.T) {
	for epoch, diverges := range map[int32]bool{0: true, 2: false} {
		c := newFollowerFixture(t)
		c.local.compacted = true
		c.source.write(0, 1, "a")
		c.source.write(1, 1, "b")
		c.SetSourceEpoch(1)
		c.catchUp()
		c.source.remove(1, 2)
		c.source.write(epoch, 1, "c")
		c.SetSourceEpoch(2)
		if diverges {
			c.wantFailure(FailureDiverged, 1)
		} else {
			c.catchUp()
		}
	}
}

func TestFollowerAdvancesToLogStartOfEmptySource(t *testing.T) {
	for _, at := range []int64{1000, 1 << 40} {
		c := newFollowerFixture(t)
		c.source.start, c.source.end = at, at
		c.SetSourceEpoch(7)
		c.catchUp()
		to, pending := c.NextLogStart(c.now, LogStartPolicy{Follows: true, Delay: time.Hour}, PendingLogStart{}, c.local.State())
		if p := c.Progress(c.now, c.local.State()); to != at || pending.Offset != 0 || c.missed != 0 ||
			!p.Known || p.LagRecords != 0 || p.Lag != 0 {
			t.Errorf("start %d, pending %v, missed %d, %+v", to, pending, c.missed, p)
		}
		c.restart(8)
		c.source.write(8, 1, "a")
		c.catchUp()
	}
}

func TestFollowerCountsRecordsDeletedBeforeTheyWereFetched(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(0, 10, "a")
	c.catchUp()
	c.source.write(0, 10, "b", "c", "d")
	c.source.trim(30)
	c.catchUp()
	if c.missed != 20 || len(c.local.batches) != 3 || c.local.batches[1].NextOffset() != 30 {
		t.Errorf("missed %d, %d batches", c.missed, len(c.local.batches))
	}
}

func TestFollowerCopiesNoRecordThatItCountsAsMissed(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(0, 10, "a")
	c.catchUp()
	c.source.write(0, 10, "b")
	c.source.trim(17)
	c.catchUp()
	if last, _ := c.local.Last(); c.missed != 7 || last.BaseOffset() != 17 || last.RecordCount() != 3 {
		t.Errorf("missed %d, and the last batch begins at %d", c.missed, last.BaseOffset())
	}
}

// The log start offset does not hide such records permanently, because a crash or an election can
// reset it.
func TestFirstCopiedBatchOmitsRecordsBelowSourceLogStart(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(0, 10, "a")
	c.source.trim(7)
	c.catchUp()
	if last, _ := c.local.Last(); c.missed != 0 || last.BaseOffset() != 7 || last.RecordCount() != 3 {
		t.Errorf("missed %d, and the last batch begins at %d", c.missed, last.BaseOffset())
	}
}

func TestFollowerFailsAtTheStartOfTheBatchThatDiverges(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(0, 10, "a", "b", "c")
	c.catchUp()
	c.source.truncate(10)
	c.source.write(0, 4, "b")
	c.wantFailure(FailureDiverged, 10)
}

func TestFollowerFillsCompactedTailOnlyAfterConclusiveFetch(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(0, 1, "a")
	c.source.write(1, 1, "b", "c")
	c.source.remove(1, 3)
	c.SetSourceEpoch(1)
	for _, c.multiPartition = range []bool{false, true} {
		c.local.compacted = c.multiPartition
		if c.run() != nil || c.local.end != 1 || !c.Behind(c.local.State()) {
			t.Fatalf("the log ends at %d", c.local.end)
		}
	}
	c.multiPartition = false
	c.catchUp()
	c.source.batches = append(c.source.batches, batch.NewGapFiller(1, 3, 1)) // the source remembers the epoch
	c.restart(2)
	c.catchUp()
}

func TestFollowerAppendsTailOfBatchThatSpansLocalLogEnd(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(0, 2, "a")
	c.catchUp()
	c.source.truncate(0)
	c.source.write(0, 5, "a")
	c.SetSourceEpoch(1)
	c.catchUp()
	if last, _ := c.local.Last(); last.BaseOffset() != 2 || last.RecordCount() != 3 {
		t.Errorf("%x", last)
	}
}

func TestFollowerStopsAtCorruptBatch(t *testing.T) {
	for name, corrupt := range map[string]func(batch.Batch){
		"records": func(b batch.Batch) { b[len(b)-2]++ },
		"offset":  func(b batch.Batch) { b.SetBaseOffset(1 << 30) },
		"epoch":   func(b batch.Batch) { b.SetLeaderEpoch(1 << 30) },
	} {
		c := newFollowerFixture(t)
		c.source.write(0, 1, "a", "b", "c")
		c.step()
		corrupt(c.source.batches[1])
		if s := c.step(); c.local.end != 1 || s.Wait == nil || !strings.Contains(s.Wait.Error(), "offset 1:") {
			t.Errorf("%s: the log ends at %d: %v", name, c.local.end, s.Wait)
		}
	}
}

func TestFollowerConvertsLegacyMessageFormats(t *testing.T) {
	paths, err := filepath.Glob("testdata/kafka-2.8/*.bin")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		set, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		c, name := newFollowerFixture(t), filepath.Base(path)
		c.source.end, c.noEpochs = 6, true
		for range 2 { // the second follower compares the last record
			c.restart(100)
			c.step()
			c.apply(c.HandleFetch(c.now, FetchResponse{Request: c.NextRequest(c.local.State()), End: 6, Records: set}, &c.local))
		}
		i, r := int64(0), batch.NewReader(0)
		for _, b := range c.local.batches {
			for _ = r.Reset(b); r.Next(); i++ { // a failed Reset leaves records uncounted
				got, want := r.Record(), 1_700_000_000_000+i
				if name[1] == '0' {
					want = -1
				} else if strings.Contains(name, "LogAppendTime") && b.LogAppendTime() {
					want = b.MaxTimestamp()
				}
				if got.Offset != i || got.Timestamp != want || string(got.Key) != fmt.Sprint("k", i) ||
					string(got.Value) != fmt.Sprintf("%040d", i) || !strings.Contains(name, b.Codec().String()) {
					t.Errorf("%s: record %d is %+v in %s", name, i, got, b.Codec())
				}
			}
		}
		r.Close()
		if i != 6 || !c.IsLogVerified() {
			t.Errorf("%s: %d records, verified %v", name, i, c.IsLogVerified())
		}
	}
}

func TestLogStartFollowsSourceAfterDeleteDelay(t *testing.T) {
	c, day := newFollowerFixture(t), LogStartPolicy{Follows: true, Delay: 24 * time.Hour}
	c.source.write(0, 10, "a", "b", "c")
	c.catchUp()
	var pending PendingLogStart
	after := func(d time.Duration, rules LogStartPolicy, start, next int64) {
		t.Helper()
		c.now = c.now.Add(d)
		c.restart(0) // only the stored pending start may count
		c.catchUp()
		for range 2 {
			c.local.start, pending = c.NextLogStart(c.now, rules, pending, c.local.State())
		}
		if c.local.start != start || pending.Offset != next {
			t.Fatalf("start %d and %d pending, want %d and %d", c.local.start, pending.Offset, start, next)
		}
	}
	c.source.trim(10)
	after(0, day, 0, 10)
	c.source.trim(20)
	after(23*time.Hour, day, 0, 10)
	after(time.Hour, day, 10, 20)
	c.source.start = 15
	after(24*time.Hour, day, 15, 0)
	c.source.trim(30)
	after(0, day, 15, 30)
	after(48*time.Hour, LogStartPolicy{}, 15, 0)
	c.restart(0)
	if to, _ := c.NextLogStart(c.now, day, PendingLogStart{Offset: 30}, c.local.State()); to != 15 {
		t.Error("trimmed before a check, to", to)
	}
	after(0, LogStartPolicy{Follows: true}, 30, 0)
}

func TestLagGrowsWhileBehindOrSourceIsUnresponsive(t *testing.T) {
	c := newFollowerFixture(t)
	c.source.write(0, 10, "a")
	c.catchUp()
	var m RateMeter
	m.Add(c.now, 1000, 10)
	after := func(d time.Duration, records int64, lag time.Duration, rate float64) {
		t.Helper()
		c.now = c.now.Add(d)
		p := c.Progress(c.now, c.local.State())
		m.FillRates(c.now, &p)
		if p.LagRecords != records || p.Lag != lag || p.BytesLeft != 100*records ||
			p.BytesPerSecond != rate {
			t.Fatalf("%+v", p)
		}
	}
	after(2*time.Second, 0, 0, 500)
	after(18*time.Second, 0, 20*time.Second, 50)
	c.source.write(0, 40, "b")
	c.ScheduleDivergenceCheck()
	c.step()
	after(10*time.Second, 40, 30*time.Second, 0)
}
