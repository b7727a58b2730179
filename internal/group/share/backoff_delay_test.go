package share

import (
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func clocksAt(now time.Duration) group.ClockReading {
	return group.ClockReading{Mono: now, Wall: now.Milliseconds()}
}

func waitingPartition(backoff, delay time.Duration) *Partition {
	conf := defaults()
	conf.Backoff, conf.Delay = backoff, delay
	return NewPartition(group.ClockReading{}, State{}, 0, conf)
}

// fetchAt offers a log of single records with these timestamps, and counts the acquired ones.
func fetchAt(p *Partition, now time.Duration, timestamps ...int64) int64 {
	a := Acquisition{Remaining: 1000}
	p.ObserveLogEnd(clocksAt(now), int64(len(timestamps)))
	for offset, timestamp := range timestamps {
		p.ApplyDeliveryDelay(now, int64(offset), timestamp)
		p.Acquire(now, &a, int64(offset), int64(offset))
	}
	return 1000 - a.Remaining
}

// save applies the partition's changes to a state, and reads that back from its record.
func save(t *testing.T, p *Partition, old *State) *State {
	next, err := (&Op{Kind: OpWriteAsOwner, State: p.Snapshot()}).Apply(old, 0)
	is(t, err, nil)
	r := StateRecord{State: next}
	r, err = DecodeStateRecord(r.EncodeKey(), r.EncodeValue())
	is(t, err, nil)
	return r.State
}

// A backoff or a delay may end late but never early, and its end wakes a fetch.
func TestRetryBackoffDoublesForEveryKindOfRelease(t *testing.T) {
	for name, giveBack := range map[string]func(*Partition, time.Duration){
		"release": func(p *Partition, now time.Duration) {
			_ = p.Acknowledge(now, "", []Ack{{0, 0, []int8{AckRelease}}})
		},
		"connection": func(p *Partition, now time.Duration) { p.ReleaseMemberRecords(now, "") },
		"lock":       (*Partition).ExpireLocksAndDelays,
		"leader": func(p *Partition, now time.Duration) {
			*p = *NewPartition(clocksAt(now), p.Snapshot(), 0, p.Config)
		},
	} {
		t.Run(name, func(t *testing.T) {
			p, now := waitingPartition(3*time.Minute, 0), time.Duration(0)
			for _, minutes := range []int{3, 6, 12, 15} {
				same(t, fetchAt(p, now, 0), 1)
				if name == "lock" {
					now += p.Config.LockDuration
				}
				giveBack(p, now)
				now += time.Duration(minutes) * time.Minute
				same(t, p.NextWaitDeadline(), now)
				same(t, fetchAt(p, now-1, 0), 0)
			}
			same(t, MaxTotalDeliveryDelay(p.Config), 36*time.Minute)
		})
	}
}

func TestNewSettingsApplyToWaitingRecords(t *testing.T) {
	p := waitingPartition(time.Second, time.Second)
	same(t, fetchAt(p, time.Second, 0, 1000), 1)
	p.ReleaseMemberRecords(time.Second, "")
	p.Config.Backoff, p.Config.Delay = time.Hour, time.Hour // the backoff is above its maximum
	same(t, fetchAt(p, time.Hour, 0, 1000), 0)
	same(t, p.Backlog(2).DeferredRecords, kctlmsg.DeferredRecords{Retries: 1, Paused: 1, Delayed: 1})
	p.Config.Backoff, p.Config.Delay = 0, 0
	same(t, fetchAt(p, time.Hour, 0, 1000), 2)
}

func TestFutureTimestampsDoNotAccumulateDelay(t *testing.T) {
	p := waitingPartition(0, 10*time.Second)
	var log []int64
	for second := range 30 { // a record a second, with no timestamp or an absurd one
		log = append(log, []int64{1 << 62, -1, 3_600_000}[second%3])
		same(t, fetchAt(p, time.Duration(second)*time.Second, log...), int64(min(1, second/10)))
	}
	for i := range int64(1_000_000) {
		p.ObserveLogEnd(clocksAt(time.Minute+time.Duration(i)*50*time.Microsecond), 30+i)
	}
	same(t, len(p.arrivals) <= arrivalSteps+2, true)
}

// A waiting record stalls no partition, and the share state stays bounded.
func TestInFlightWindowCountsOnlyUnfinishedRecords(t *testing.T) {
	p, state := waitingPartition(time.Hour, 0), &State{}
	p.Config.MaxLocks = 100
	for first := int64(0); first < 10_000; first += 10 { // one in 100 fails, and the others differ
		types := []int8{AckAccept, AckReject, AckAccept, AckGap, AckAccept, AckReject, AckAccept, AckGap, AckAccept, AckAccept}
		if first%100 == 90 {
			types[9] = AckRelease
		}
		same(t, p.Acquire(0, &Acquisition{Remaining: 10}, first, first+9), true)
		state = save(t, p, state)
		is(t, p.Acknowledge(0, "", []Ack{{first, first + 9, types}}), nil)
	}
	state = save(t, p, state)
	same(t, fmt.Sprint(len(p.runs), len(state.Batches)), "199 199")
	same(t, p.Acquire(0, &Acquisition{Remaining: 10}, 10_000, 10_009), false)
	same(t, p.Backlog(10_010).DeferredRecords, kctlmsg.DeferredRecords{Retries: 100, Paused: 100, Full: true})
}

func TestDiscardedRecordsAreCounted(t *testing.T) {
	p := waitingPartition(0, 0)
	p.Config.DeliveryLimit = 1
	fail := func(now time.Duration, offset int64, kind int8) {
		fetchAt(p, now, make([]int64, offset+1)...)
		is(t, p.Acknowledge(now, "", []Ack{{offset, offset, []int8{kind}}}), nil)
	}
	fail(0, 0, AckReject)
	fail(0, 1, AckRelease)
	fail(time.Second, 2, AckRelease)
	state := save(t, p, &State{})
	same(t, state.Discarded, kctlmsg.DiscardedRecords{Records: 3, Dropped: kctlmsg.DiscardStreak{Records: 2, From: 1, LastMs: 1000}})

	p = NewPartition(group.ClockReading{}, *state, 0, p.Config)
	for i, topic := range []string{"dlq", ""} {
		p.Config.DeadLetters.Topic = "dlq"
		fail(2*time.Hour, int64(3+i), AckRelease)
		p.Config.DeadLetters.Topic = topic
		p.Archive(p.PendingDeadLetters(10))
	}
	p.DiscardBelowLogStart(6)
	p.Config.Delay = time.Hour
	p.DiscardBelowLogStart(9)
	same(t, save(t, p, state).Discarded, kctlmsg.DiscardedRecords{
		Records: 9, Dropped: kctlmsg.DiscardStreak{Records: 1, From: 4, LastMs: 7_200_000},
		Deleted: kctlmsg.DiscardStreak{Records: 4, LastMs: 7_200_001},
	})
}
