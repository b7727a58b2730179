package commitlog

import (
	"errors"
	"testing"

	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// A pending append or truncation of a follower in an old leader epoch must not affect the log in a
// later epoch, in which this replica may be the leader.
func TestFollowerWritesWithStaleEpochAreRejected(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	if _, err := l.AppendAsFollower(3, fixture.BatchSpec{At: 0, Leader: 3}.Build()); err != nil {
		t.Fatal(err)
	}
	if err := l.SetEpoch(4); err != nil {
		t.Fatal(err)
	}
	end := l.End()
	for name, f := range map[string]func() error{
		"copy": func() error {
			_, err := l.AppendAsFollower(3, fixture.BatchSpec{At: end, Leader: 3}.Build())
			return err
		},
		"truncate": func() error { return l.TruncateTo(3, 0) },
		"restart":  func() error { return l.TruncateFully(3, 100) },
	} {
		if err := f(); !errors.As(err, new(*StaleEpochError)) || l.End() != end {
			t.Errorf("%s: %v, log end %d of %d", name, err, l.End(), end)
		}
	}
	if err := l.TruncateTo(4, 0); err != nil || l.End() != 0 {
		t.Errorf("in its own leadership: %v, log end %d", err, l.End())
	}
}

// A follower that is catching up appends batches of older epochs after it has learned the newest
// epoch. Those epochs end at the log end.
func TestEpochEndOffsetsFollowReplicatedBatches(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	if err := l.SetEpoch(7); err != nil {
		t.Fatal(err)
	}
	var at int64
	for _, epoch := range []int32{5, 5, 6} {
		end, err := l.AppendAsFollower(7, fixture.BatchSpec{At: at, Leader: epoch}.Build())
		if err != nil {
			t.Fatal(err)
		}
		at = end
	}
	if got := l.EndOffsetForEpoch(6); got != (EpochEnd{6, at}) {
		t.Errorf("end of epoch 6: %+v, log end %d", got, at)
	}
	if got := l.EndOffsetForEpoch(7); got != (EpochEnd{7, at}) {
		t.Errorf("end of epoch 7: %+v, log end %d", got, at)
	}
}

// The leader's log start offset may lie inside a batch. A follower that starts there receives the
// whole batch.
func TestFollowerAcceptsBatchThatSpansLogStart(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	if err := l.TruncateFully(fixture.AnyEpoch, 22); err != nil {
		t.Fatal(err)
	}
	p := append(fixture.BatchSpec{At: 20, N: 4}.Build(), fixture.BatchSpec{At: 24}.Build()...)
	if end, err := l.AppendAsFollower(0, p); err != nil || end != 25 || l.Start() != 20 {
		t.Fatalf("log %d to %d, %v", l.Start(), end, err)
	}
	l.SetHighWatermark(25)
	if err := l.AdvanceStartOffset(22); err != nil || l.Start() != 22 {
		t.Fatalf("log start %d, %v", l.Start(), err)
	}
	if got := logtest.BaseOffsets(logtest.ReadAll(t, l, 22)); len(got) != 2 || got[0] != 20 {
		t.Errorf("batches at %v", got)
	}
	// If the log is not empty, the same batch is a late response.
	if _, err := l.AppendAsFollower(0, fixture.BatchSpec{At: 23, N: 4}.Build()); !errors.As(err, new(*ContinuityError)) {
		t.Errorf("a batch that overlaps the end: %v", err)
	}
}

// The leader epoch changes while a write hangs. The caller, which keeps the broker in the cluster,
// must not hang with it.
func TestSetEpochDoesNotWaitForHungWrite(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	if err := l.SetEpoch(4); err != nil {
		t.Fatal(err)
	}
	l.writer.mu.Lock() // as a write does
	if err := l.SetEpoch(5); err != nil {
		t.Fatal(err)
	}
	if err := l.SetEpoch(4); !errors.As(err, new(*StaleEpochError)) {
		t.Errorf("back to the older one: %v", err)
	}
	l.writer.mu.Unlock()
	if _, err := l.Append(fixture.BatchSpec{}.Build(), inEpoch(4)); !errors.As(err, new(*StaleEpochError)) {
		t.Errorf("append of the older one: %v", err)
	}
	if _, err := l.Append(fixture.BatchSpec{}.Build(), inEpoch(5)); err != nil {
		t.Fatal(err)
	}
	if got := l.EndOffsetForEpoch(5); got != (EpochEnd{5, l.End()}) || l.LastEpoch() != 5 {
		t.Errorf("end of the new one: %+v", got)
	}
}

// A fetch may be sent in one leader epoch and served in a later one that the follower does not know
// yet. Its batches may not continue the follower's log, and would hide the divergence from the next
// leader (KAFKA-18723).
func TestFollowerRejectsBatchesOfNewerEpoch(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	end, err := l.AppendAsFollower(5, fixture.BatchSpec{At: 0, Leader: 5}.Build())
	if err != nil {
		t.Fatal(err)
	}
	p := append(fixture.BatchSpec{At: end, Leader: 5}.Build(), fixture.BatchSpec{At: end + 1, Leader: 6}.Build()...)
	if _, err := l.AppendAsFollower(5, p); !errors.As(err, new(*StaleEpochError)) || l.End() != end || l.LastEpoch() != 5 {
		t.Errorf("%v, log end %d of %d, last epoch %d", err, l.End(), end, l.LastEpoch())
	}
	if _, err := l.AppendAsFollower(6, p); err != nil || l.LastEpoch() != 6 {
		t.Errorf("in its own leadership: %v, last epoch %d", err, l.LastEpoch())
	}
}
