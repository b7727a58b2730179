package share

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestDeletedRecordIsLostUnlessItsHolderAcceptsIt(t *testing.T) {
	p := waitingPartition(0, 0)
	take(p, Acquisition{Remaining: 3}, 3, 3)
	is(t, p.Acknowledge(0, "", []Ack{{2, 2, []int8{AckAccept}}}), nil)
	p.SkipOffsets(3, 3)
	p.DiscardBelowLogStart(5004)
	same(t, p.DiscardedRecords().Records, 5000)
	same(t, p.Backlog(5005).DeferredRecords, kctlmsg.DeferredRecords{Retries: 2}) // and the window is not full
	is(t, p.Acknowledge(0, "", []Ack{{0, 1, []int8{AckAccept, AckRelease}}}), nil)
	p.DiscardBelowLogStart(5004)
	state := save(t, p, &State{})
	same(t, state.Start, 5004)
	same(t, state.Discarded.Deleted.Records, 5001)
}

func TestLostRecordCountAccumulatesUntilDismissed(t *testing.T) {
	p := waitingPartition(0, 0)
	p.DiscardBelowLogStart(1)
	p.ObserveLogEnd(clocksAt(48*time.Hour), 9)
	p.DiscardBelowLogStart(3)
	p.ResetLostRecordCount(time.Hour.Milliseconds())
	late, state := Op{Kind: OpWriteAsOwner, State: p.Snapshot()}, save(t, p, &State{})
	same(t, state.Discarded.Deleted.Records, 3)
	p.ResetLostRecordCount(state.Discarded.Deleted.LastMs)
	state, err := late.Apply(save(t, p, state), 0)
	is(t, err, nil)
	p = NewPartition(clocksAt(48*time.Hour), *state, 0, p.Config)
	p.DiscardBelowLogStart(4)
	p.ResetLostRecordCount(state.Discarded.Deleted.LastMs)
	same(t, p.DiscardedRecords().Deleted.Records, 1)
	same(t, p.DiscardedRecords().Records, 4)
}

func TestBacklogReportsExpiredAndRenewedLocks(t *testing.T) {
	p := waitingPartition(0, 0)
	for _, second := range []time.Duration{0, 30, 60} {
		same(t, p.Backlog(1).Locks.Again, false)
		same(t, fetchAt(p, second*time.Second, 0), 1)
	}
	same(t, p.Backlog(1).Locks, kctlmsg.AcquisitionLockStats{Expired: 2, DurationMs: 30_000, Again: true})
	for now := 80 * time.Second; now <= 4*time.Minute; now += 20 * time.Second {
		is(t, p.Acknowledge(now, "", []Ack{{0, 0, []int8{AckRenew}}}), nil)
	}
	same(t, p.Backlog(1).Locks, kctlmsg.AcquisitionLockStats{Renewed: 1, RunningMs: 180_000})
	same(t, p.Backlog(1).Next, 1)
}

func TestStartOffsetIsAcceptedOnlyFromTheInitialLeaderEpoch(t *testing.T) {
	var state *State
	for _, c := range []struct {
		start  int64
		unseen int32
		want   int64
	}{{NoStartOffset, 3, NoStartOffset}, {90, 4, NoStartOffset}, {50, 3, 50}, {60, 3, 50}} {
		state, _ = (&Op{Kind: OpInitializeIfAbsent, Start: c.start, UnseenEpoch: c.unseen}).Apply(state, 0)
		same(t, state.Start, c.want)
	}
}

func TestTopicCreatedAfterSubscriptionIsMarkedAwaited(t *testing.T) {
	r, c := newFixture(t, defaults(), 0), &client{id: "a"}
	createTopic := func(id byte) (awaited bool) {
		r.failOver()
		r.topic, r.partitions = uuid.UUID{id}, 1
		c.heartbeat(r, 0)
		ops := r.call(SyncStates{}).Response.([]Op)
		r.applyOps(SyncStates{}, all)
		return ops[len(ops)-1].Awaited
	}
	r.topic = uuid.UUID{}
	c.heartbeat(r, all)
	same(t, createTopic(1), true)
	same(t, createTopic(2), true)
	c.epoch = -1
	c.heartbeat(r, all)
	same(t, createTopic(3), false)
}
