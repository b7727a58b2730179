package share

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/group"
)

// nextLeader saves a partition, and loads it from the bytes of its record.
func nextLeader(t *testing.T, p *Partition) *Partition {
	t.Helper()
	saved, err := (&Op{Kind: OpWriteAsOwner, State: p.Snapshot()}).Apply(&State{}, 0)
	is(t, err, nil)
	r := StateRecord{State: saved}
	r, err = DecodeStateRecord(r.EncodeKey(), r.EncodeValue())
	is(t, err, nil)
	return NewPartition(group.ClockReading{}, *r.State, 0, p.Config)
}

func ackFirst(p *Partition, member string, kind int8) error {
	return p.Acknowledge(0, member, []Ack{{0, 0, []int8{kind}}})
}

func TestRenewedLockSurvivesLeaderChanges(t *testing.T) {
	p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
	same(t, take(p, Acquisition{Member: "a", Remaining: 2}, 2, 2), "0-1#1")
	p.Snapshot()
	is(t, ackFirst(p, "a", AckRenew), nil)
	same(t, p.Dirty(), true)
	p = nextLeader(t, nextLeader(t, p))
	same(t, take(p, Acquisition{Member: "b", Remaining: 2}, 2, 2), "1-1#2")
	is(t, ackFirst(p, "b", AckRenew), ErrNotAcquired)
	is(t, ackFirst(p, "a", AckAccept), nil)
	is(t, ackFirst(p, "a", AckRenew), ErrNotAcquired)
}

func TestLeaderChangesDoNotIncreaseDeliveryCountOfRenewedLock(t *testing.T) {
	p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
	for range 2 * p.Config.DeliveryLimit {
		same(t, take(p, Acquisition{Member: "a", Remaining: 1}, 1, 1), "0-0#1")
		is(t, ackFirst(p, "a", AckRenew), nil)
		p = nextLeader(t, p)
		p.ExpireLocksAndDelays(p.Config.LockDuration)
	}
}

func TestReleaseAfterLeaderChangeCountsAsADelivery(t *testing.T) {
	for _, last := range []int8{AckRelease, AckRenew} {
		p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
		take(p, Acquisition{Member: "a", Remaining: 1}, 1, 1)
		is(t, ackFirst(p, "a", AckRenew), nil)
		p = nextLeader(t, p)
		is(t, ackFirst(p, "a", last), nil)
		p.ExpireLocksAndDelays(p.Config.LockDuration)
		same(t, p.Dirty(), true)
		same(t, take(nextLeader(t, p), Acquisition{Remaining: 1}, 1, 1), "0-0#2")
	}
}

func TestStoredLocksAreBounded(t *testing.T) {
	p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
	for i, letter := range members {
		member := strings.Repeat(letter, maxLockBytes/3)
		take(p, Acquisition{Member: member, Remaining: 1}, 1, 3)
		is(t, p.Acknowledge(0, member, []Ack{{int64(i), int64(i), []int8{AckRenew}}}), nil)
	}
	same(t, take(nextLeader(t, p), Acquisition{Remaining: 3}, 1, 3), "2-2#2")
}
