package commitlog

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/producer"
)

func TestProducerSequenceValidation(t *testing.T) {
	type step struct {
		s     fixture.BatchSpec
		first int64 // first offset in the result; -1 if rejected
		dup   bool
		err   error
	}
	ooo, fenced := &producer.OutOfOrderSequenceError{}, &producer.EpochError{}
	tests := []struct {
		name  string
		steps []step
	}{
		{"unknown id begins anywhere", []step{{s: fixture.IdempotentSpec(0, 5, 2)}, {s: fixture.IdempotentSpec(0, 7, 1), first: 2}}},
		{"next must follow", []step{
			{s: fixture.IdempotentSpec(0, 0, 2)},
			{s: fixture.IdempotentSpec(0, 3, 1), err: ooo},
			{s: fixture.IdempotentSpec(0, 2, 1), first: 2},
		}},
		{"retry gets its first offset", []step{
			{s: fixture.IdempotentSpec(0, 0, 10)},
			{s: fixture.BatchSpec{N: 3}, first: 10},
			{s: fixture.IdempotentSpec(0, 0, 10), dup: true},
		}},
		{"fifth last is known, sixth last is not", []step{
			{s: fixture.IdempotentSpec(0, 0, 1)},
			{s: fixture.IdempotentSpec(0, 1, 1), first: 1},
			{s: fixture.IdempotentSpec(0, 2, 1), first: 2},
			{s: fixture.IdempotentSpec(0, 3, 1), first: 3},
			{s: fixture.IdempotentSpec(0, 4, 1), first: 4},
			{s: fixture.IdempotentSpec(0, 0, 1), dup: true},
			{s: fixture.IdempotentSpec(0, 5, 1), first: 5},
			{s: fixture.IdempotentSpec(0, 0, 1), err: ooo},
			{s: fixture.IdempotentSpec(0, 1, 1), first: 1, dup: true},
		}},
		{"partial overlap", []step{
			{s: fixture.IdempotentSpec(0, 0, 4)},
			{s: fixture.IdempotentSpec(0, 2, 4), err: ooo},
			{s: fixture.IdempotentSpec(0, 0, 3), err: ooo},
		}},
		{"sequence wraps", []step{{s: fixture.IdempotentSpec(0, math.MaxInt32-1, 2)}, {s: fixture.IdempotentSpec(0, 0, 1), first: 2}}},
		{"batch over the wrap", []step{
			{s: fixture.IdempotentSpec(0, math.MaxInt32-1, 4)},
			{s: fixture.IdempotentSpec(0, 2, 1), first: 4},
			{s: fixture.IdempotentSpec(0, math.MaxInt32-1, 4), dup: true},
		}},
		{"new epoch begins at 0", []step{
			{s: fixture.IdempotentSpec(0, 0, 3)},
			{s: fixture.IdempotentSpec(1, 3, 1), err: ooo},
			{s: fixture.IdempotentSpec(2, 0, 1), first: 3},
		}},
		{"older epoch is fenced", []step{
			{s: fixture.IdempotentSpec(3, 0, 1)},
			{s: fixture.IdempotentSpec(2, 1, 1), err: fenced},
			{s: fixture.IdempotentSpec(2, 0, 1), err: fenced},
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := openTest(t, fixture.NewDisk(1))
			for i, st := range tt.steps {
				a, err := l.Append(st.s.Build(), inEpoch(0))
				if st.err != nil {
					if fmt.Sprintf("%T", err) != fmt.Sprintf("%T", st.err) {
						t.Fatalf("step %d: %v, want %T", i, err, st.err)
					}
					continue
				}
				if err != nil || a.First != st.first || a.Duplicate != st.dup {
					t.Fatalf("step %d: %+v, %v", i, a, err)
				}
			}
		})
	}
}

func TestProducersExpireByWallClock(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(func(c *Config) { c.ProducerExpiry = time.Hour }))
	mustAppend(t, l, fixture.IdempotentSpec(0, 0, 2)) // its timestamps are far from the clock, and are ignored
	if err := l.ApplyRetention(fixture.BaseTime.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	skipping := fixture.IdempotentSpec(0, 9, 1).Build()
	if _, err := l.Append(skipping, inEpoch(0)); !errors.As(err, new(*producer.OutOfOrderSequenceError)) {
		t.Fatalf("forgotten too early: %v", err)
	}
	if err := l.ApplyRetention(fixture.BaseTime.Add(time.Hour + 2*time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, fixture.IdempotentSpec(0, 9, 1))
}

func TestRetentionDoesNotDropProducerState(t *testing.T) {
	mem := fixture.NewDisk(1)
	l := openTest(t, mem)
	mustAppend(t, l, fixture.IdempotentSpec(0, 0, 2))
	for range 20 {
		mustAppend(t, l, fixture.BatchSpec{Size: 1000})
	}
	l.SetHighWatermark(l.End())
	if err := errors.Join(l.AdvanceStartOffset(l.End()), l.ApplyRetention(fixture.BaseTime), l.Sync()); err != nil {
		t.Fatal(err)
	}
	if n := len(l.Segments()); n != 1 {
		t.Fatalf("%d segments", n)
	}
	for _, restart := range []bool{false, true} {
		if restart {
			rp := l.SyncedEnd()
			mem.KillProcess()
			l = openTest(t, mem, recoveryPointAt(rp), func(o *Options) { o.LogStart, o.HighWatermark = 22, 22 })
		}
		if a, err := l.Append(fixture.IdempotentSpec(0, 0, 2).Build(), inEpoch(0)); err != nil || !a.Duplicate || a.First != 0 {
			t.Fatalf("restart %v: %+v, %v", restart, a, err)
		}
	}
}

func TestProducerCountIsBounded(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(func(c *Config) { c.MaxProducers = 100 }))
	mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 9999}))
	for i := range 1000 {
		how := AppendOptions{Now: fixture.BaseTime.Add(time.Duration(i) * time.Second)}
		if _, err := l.Append(fixture.BatchSpec{Idempotent: true, PID: int64(i)}.Build(), how); err != nil {
			t.Fatal(err)
		}
	}
	ps := l.Producers()
	if len(ps) > 100 || ps[len(ps)-1].ID != 9999 || ps[len(ps)-2].ID != 999 {
		t.Fatalf("%d producers, last %+v", len(ps), ps[len(ps)-2:])
	}
}

// appendMarkerOf appends the end of the transaction of a producer.
func appendMarkerOf(t *testing.T, l *Log, pid int64, epoch int16, commit bool) AppendResult {
	t.Helper()
	a, err := l.Append(fixture.EndTxnMarker(pid, epoch, commit, 1), markerIn(0))
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// Undecided records stay invisible, even right after an election, and the last stable offset never
// decreases.
func TestStableOffsetWaitsForTheMarkerToBeReplicated(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	mustAppend(t, l, fixture.BatchSpec{})                                                    // 0
	mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 1})) // 1
	mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 2})) // 2
	mustAppend(t, l, fixture.BatchSpec{})                                                    // 3
	steps := []struct {
		do   func()
		want int64
	}{
		{func() {}, 0},
		{func() { l.SetHighWatermark(4) }, 1},
		{func() { appendMarkerOf(t, l, 1, 0, true) }, 1}, // 4: the marker may still be lost
		{func() { l.SetHighWatermark(5) }, 2},
		{func() { appendMarkerOf(t, l, 2, 0, false) }, 2}, // 5
		{func() { l.SetHighWatermark(6) }, 6},
	}
	for i, s := range steps {
		s.do()
		if got := l.StableOffset(); got != s.want {
			t.Fatalf("step %d: %d, want %d", i, got, s.want)
		}
	}
	if diff := cmp.Diff([]files.AbortedTxn{{ProducerID: 2, First: 2, Last: 5}}, l.Aborted(0, 6)); diff != "" {
		t.Fatal(diff)
	}
	if got := l.Aborted(0, 2); len(got) != 0 {
		t.Fatalf("aborted below its first offset: %v", got)
	}
	if got := l.Aborted(6, 7); len(got) != 0 {
		t.Fatalf("aborted behind its marker: %v", got)
	}
}

// A deposed coordinator cannot end transactions or write markers; a new one catches up before it
// responds.
func TestTransactionRules(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	mustAppend(t, l, fixture.TransactionalSpec(fixture.IdempotentSpec(1, 0, 1)))
	if _, err := l.Append(fixture.IdempotentSpec(1, 1, 1).Build(), inEpoch(0)); !errors.As(err, new(*producer.TxnStateError)) {
		t.Fatalf("batch outside the open transaction: %v", err)
	}
	if _, err := l.Append(fixture.IdempotentSpec(0, 1, 1).Build(), inEpoch(0)); !errors.As(err, new(*producer.EpochError)) {
		t.Fatalf("the epoch counts before the transaction: %v", err)
	}
	if _, err := l.Append(fixture.EndTxnMarker(1, 0, true, 1), markerIn(0)); !errors.As(err, new(*producer.EpochError)) {
		t.Fatalf("marker of an older epoch: %v", err)
	}
	if _, err := l.Append(fixture.EndTxnMarker(1, 1, true, 1), inEpoch(0)); !errors.As(err, new(*producer.TxnStateError)) {
		t.Fatalf("marker by way of Append: %v", err)
	}
	appendMarkerOf(t, l, 1, 2, true) // transaction version 2: the marker has the next epoch
	appendMarkerOf(t, l, 1, 2, true) // a retry is accepted, and ends no transaction
	staleMarker := fixture.EndTxnMarker(1, 2, true, 0)
	if _, err := l.Append(staleMarker, markerIn(0)); !errors.As(err, new(*producer.CoordinatorEpochError)) {
		t.Fatalf("marker of a deposed coordinator: %v", err)
	}
	if a := mustAppend(t, l, fixture.TransactionalSpec(fixture.IdempotentSpec(2, 0, 1))); a.First != 3 {
		t.Fatalf("%+v", a)
	}
}

// A mix of transactions in several segments reads the same after a crash, a clean restart, a
// truncation, and with every transaction index corrupt.
func TestAbortedTxnsSurviveRestartsAndIndexCorruption(t *testing.T) {
	mem := fixture.NewDisk(1)
	l := openTest(t, mem)
	for i := range 60 {
		pid := int64(i % 7)
		mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: pid, Seq: int32(i / 7), Size: 300}))
		if i%3 == 2 {
			appendMarkerOf(t, l, pid, 0, i%2 == 0)
		}
	}
	l.SetHighWatermark(l.End())
	wantStable, want := l.StableOffset(), l.Aborted(0, l.End())
	if len(want) != 10 || len(l.Segments()) < 4 {
		t.Fatalf("%d aborted in %d segments", len(want), len(l.Segments()))
	}
	same := func(name string, l *Log) {
		t.Helper()
		l.SetHighWatermark(l.End())
		if diff := cmp.Diff(want, l.Aborted(0, l.End())); diff != "" || l.StableOffset() != wantStable {
			t.Fatalf("%s: stable %d, want %d: %s", name, l.StableOffset(), wantStable, diff)
		}
	}
	mem.KillProcess()
	l = openTest(t, mem)
	same("crash", l)
	rp := l.SyncedEnd()
	mem.KillProcess()
	l = openTest(t, mem, recoveryPointAt(rp))
	same("crash with recovery point", l)
	l = openTest(t, mem, afterCleanShutdown(mustClose(t, l)))
	same("clean", l)
	e := mustClose(t, l)
	corruptEach(t, mem, files.SuffixTxnIndex)
	l = openTest(t, mem, afterCleanShutdown(e))
	same("damaged, clean", l)
	rp = l.SyncedEnd()
	mem.KillProcess()
	corruptEach(t, mem, files.SuffixTxnIndex)
	l = openTest(t, mem, recoveryPointAt(rp))
	same("damaged, crash", l)

	cut := want[len(want)-2].Last + 1
	if err := l.TruncateTo(fixture.AnyEpoch, cut); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want[:len(want)-1], l.Aborted(0, l.End())); diff != "" {
		t.Fatalf("cut: %s", diff)
	}
}

// A process is killed before it syncs the second entry of a transaction index. The next process
// counts that entry as recovered, so it must sync it: a subsequent power loss must not turn aborted
// records into committed ones.
func TestRecoverySyncsTransactionIndex(t *testing.T) {
	mem := fixture.NewDisk(1)
	l := openTest(t, mem)
	for i := range int32(8) {
		mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 1, Seq: i, Size: 900}))
		appendMarkerOf(t, l, 1, 0, false)
		if i%4 != 0 {
			continue
		}
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	want := l.Aborted(0, l.End())
	if len(want) != 8 || len(l.Segments()) < 2 {
		t.Fatalf("%d aborted in %d segments", len(want), len(l.Segments()))
	}
	mem.KillProcess()
	l = openTest(t, mem)
	rp := l.SyncedEnd()
	mem.LoseUnsyncedData()
	l = openTest(t, mem, recoveryPointAt(rp))
	if diff := cmp.Diff(want, l.Aborted(0, l.End())); diff != "" {
		t.Fatal(diff)
	}
}

// As in the previous test, but the process keeps running, and the segment is truncated after the
// unsynced entry.
func TestTransactionIndexIsSyncedAfterTruncation(t *testing.T) {
	mem := fixture.NewDisk(1)
	l := openTest(t, mem)
	for i := range int32(2) {
		mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 1, Seq: i}))
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		appendMarkerOf(t, l, 1, 0, false)
	}
	want := l.Aborted(0, l.End())
	mustAppend(t, l, fixture.BatchSpec{})
	if err := errors.Join(l.TruncateTo(fixture.AnyEpoch, 4), l.Sync()); err != nil || len(want) != 2 {
		t.Fatal(want, err)
	}
	rp := l.SyncedEnd()
	mem.LoseUnsyncedData()
	l = openTest(t, mem, recoveryPointAt(rp))
	if diff := cmp.Diff(want, l.Aborted(0, l.End())); diff != "" || l.End() != 4 {
		t.Fatalf("end %d: %s", l.End(), diff)
	}
}

// A retry is recognised after a crash, whichever snapshots have survived.
//
// A retry of a stored or in-flight batch is never rejected as out of order.
func TestRetriesAreRecognisedAfterACrash(t *testing.T) {
	for _, corruption := range []bool{false, true} {
		mem := fixture.NewDisk(1)
		l := openTest(t, mem)
		for i := range 30 {
			mustAppend(t, l, fixture.BatchSpec{Idempotent: true, PID: 1, Seq: int32(3 * i), N: 3, Size: 200})
		}
		mem.KillProcess()
		if corruption {
			corruptEach(t, mem, files.SuffixSnapshot)
		}
		l = openTest(t, mem)
		for i := 25; i < 30; i++ {
			a, err := l.Append(fixture.BatchSpec{Idempotent: true, PID: 1, Seq: int32(3 * i), N: 3, Size: 200}.Build(), inEpoch(0))
			if err != nil || !a.Duplicate || a.First != int64(3*i) {
				t.Fatalf("damage %v, batch %d: %+v, %v", corruption, i, a, err)
			}
		}
		mustAppend(t, l, fixture.BatchSpec{Idempotent: true, PID: 1, Seq: 90})
	}
}
