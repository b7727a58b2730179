package replica

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

// handoverFixture is a leader whose handover to broker 2 can begin. Broker 3 never fetches, so the
// high watermark does not advance.
type handoverFixture struct {
	*testPartition
	t       *testing.T
	state   metadata.Partition
	pending pendingHandover
	elapsed atomic.Int64
}

var successor = replication.Member{Broker: 2, Incarnation: uuid.UUID{2}}

func newHandoverFixture(t *testing.T, fs vfs.FS) *handoverFixture {
	replicas := []metadata.BrokerID{1, 2, 3}
	b := &handoverFixture{
		testPartition: newTestPartitionOn(t, fs, false), t: t,
		state:   metadata.Partition{Replicas: replicas, ISR: replicas, Leader: 1, LeaderEpoch: 6, PartitionEpoch: 1},
		pending: pendingHandover{Handover: controller.Handover{LeaderEpoch: 6, PartitionEpoch: 1, Successor: 2}},
	}
	b.env.mono = func() time.Time { return testTime.Add(time.Duration(b.elapsed.Load())) }
	b.apply()
	return b
}

func (b *handoverFixture) apply() {
	b.ApplyRole(b.state, replication.Peer{Member: successor, MayJoinISR: true})
}

// doneAfterFetch reports whether the handover is done once the successor has reached an offset.
func (b *handoverFixture) doneAfterFetch(end int64) bool {
	b.runLeaderEvent(func(l *replication.Leader, now time.Time) replication.LeaderActions {
		return l.RecordFetch(replication.FollowerFetchState{Member: successor, End: end, Committable: end}, now)
	})
	return b.advanceHandover(&b.pending)
}

// write starts a write with acks=1, and returns its result.
func (b *handoverFixture) write() <-chan error {
	result, batch := make(chan error, 1), records(b.t, 1, 10)
	go func() {
		_, err := b.Append(batch, AppendOptions{Acks: 1, Now: testTime, Deadline: testTime.Add(time.Hour)})
		result <- err
	}()
	return result
}

func TestHandoverWaitsForTheWriteInProgress(t *testing.T) {
	fs := vfs.NewFaulty(vfs.NewMem(1))
	b := newHandoverFixture(t, fs)
	b.append(t, 1)
	var began atomic.Bool
	fs.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpWrite && !began.Swap(true) && b.doneAfterFetch(1) {
			t.Error("the handover is done while a write is in progress")
		}
		return nil
	})
	if err := <-b.write(); err != nil || !began.Load() {
		t.Fatalf("%v; the handover has begun: %t", err, began.Load())
	}
	if b.doneAfterFetch(1) {
		t.Error("the handover is done although the successor lacks the write")
	}
	b.append(t, 1) // with acks=all, which is neither held nor waited for
	if !b.doneAfterFetch(2) {
		t.Error("the handover is not done although the successor has the write")
	}
}

func TestHandoverWaitsForRequiredPartitionEpoch(t *testing.T) {
	b := newHandoverFixture(t, vfs.NewMem(1))
	b.pending.PartitionEpoch++
	if b.doneAfterFetch(0) || b.held.Load() {
		t.Error("the handover has begun on an older state")
	}
	b.state.PartitionEpoch += 2
	b.apply()
	if !b.doneAfterFetch(0) || b.held.Load() {
		t.Error("the handover has begun for a change that can no longer be applied")
	}
}

func TestReleaseKeepsTheHoldOfAConcurrentChange(t *testing.T) {
	b := newHandoverFixture(t, vfs.NewMem(1))
	other := b.pending
	b.advanceHandover(&b.pending)
	b.advanceHandover(&other)
	for _, h := range []*pendingHandover{&b.pending, &other} {
		if left, _, err := b.checkHold(b.role.Load()); left == 0 || err != nil {
			t.Errorf("writes are not held before the last release: %v", err)
		}
		b.releaseHold(h)
	}
	if left, _, _ := b.checkHold(b.role.Load()); left != 0 {
		t.Errorf("writes are held for %s after the last release", left)
	}
}

func TestHeldWriteIsRejectedAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, began := newHandoverFixture(t, vfs.NewMem(1)), time.Now()
		b.env.mono = func() time.Time { return testTime.Add(time.Since(began)) }
		b.advanceHandover(&b.pending)
		const timeout = replication.MaxWriteHold / 4
		_, err := b.Append(records(t, 1, 10), AppendOptions{Acks: 1, Now: testTime, Deadline: testTime.Add(timeout)})
		if waited := time.Since(began); err == nil || waited != timeout || b.log.End() != 0 {
			t.Errorf("got %v after %s, want an error after %s", err, waited, timeout)
		}
	})
}

func TestHeldWriteIsAppendedOnlyIfTheLeaderStays(t *testing.T) {
	for name, c := range map[string]struct {
		end      func(*handoverFixture)
		appended bool
	}{
		"the leader changes":   {end: func(b *handoverFixture) { b.state.Leader, b.state.LeaderEpoch = 2, 7; b.apply() }},
		"the replica is moved": {end: func(b *handoverFixture) { b.fail(&NotLeaderError{Leader: 2, Epoch: 7}) }},
		"another change wins":  {end: func(b *handoverFixture) { b.state.PartitionEpoch++; b.apply() }, appended: true},
		"the hold is released": {end: func(b *handoverFixture) { b.releaseHold(&b.pending) }, appended: true},
		"the hold expires": {
			end: func(b *handoverFixture) { b.elapsed.Store(int64(replication.MaxWriteHold)) }, appended: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newHandoverFixture(t, vfs.NewMem(1))
			b.advanceHandover(&b.pending)
			if name == "the hold expires" { // keeps the write's real timer short
				b.elapsed.Store(int64(replication.MaxWriteHold - time.Millisecond))
			}
			result := b.write()
			testkit.Await(t, func() error {
				b.mu.Lock()
				defer b.mu.Unlock()
				return testkit.ErrorUnless(b.mu.roleChanged != nil, "the write is not held")
			})
			c.end(b)
			err := <-result
			if c.appended != (b.log.End() == 1) || c.appended == errors.As(err, new(*NotLeaderError)) {
				t.Errorf("the log ends at %d, and the result is %v", b.log.End(), err)
			}
		})
	}
}
