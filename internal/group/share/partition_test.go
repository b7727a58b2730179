package share

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
)

func defaults() *config.ShareGroup { return new(config.ParseGroup(config.Layers{}).Share) }

// take offers record batches of one size, and returns the acquired ranges as first-last#deliveries.
func take(p *Partition, a Acquisition, batchLen, logEnd int64) string {
	for first := int64(0); first < logEnd; first += batchLen {
		p.Acquire(0, &a, first, first+batchLen-1)
	}
	var out []string
	for _, b := range a.Batches {
		out = append(out, fmt.Sprintf("%d-%d#%d", b.First, b.Last, b.Deliveries))
	}
	return strings.Join(out, " ")
}

func same[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func is(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestAcquireModes(t *testing.T) {
	p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
	same(t, take(p, Acquisition{Remaining: 6, HardLimit: true}, 10, 100), "0-5#1")
	same(t, take(p, Acquisition{Remaining: 12}, 10, 100), "6-19#1")
	same(t, take(p, Acquisition{Remaining: 20, BatchSize: 4}, 10, 100), "20-29#1 30-39#1")
	is(t, p.Acknowledge(0, "", []Ack{{2, 4, []int8{AckRelease, AckAccept, AckRelease}}}), nil)
	same(t, take(p, Acquisition{Remaining: 3}, 10, 100), "2-2#2 4-4#2 40-49#1")
}

func TestFailingRecordsAreIsolated(t *testing.T) {
	p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
	for _, fetches := range [][]string{{"0-39#1"}, {"0-39#2"}, {"0-39#3"}, {"0-19#4", "20-39#4"}, {"0-0#5", "1-1#5"}} {
		for _, want := range fetches {
			same(t, take(p, Acquisition{Remaining: 500}, 40, 40), want)
		}
		p.ReleaseMemberRecords(0, "")
	}
	same(t, p.Snapshot().Start, 2)
	same(t, p.TakeDeliveryCounts().Exhausted, 2)
}

func TestLockLimitIsFreedOnlyWhenStartOffsetAdvances(t *testing.T) {
	p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
	same(t, take(p, Acquisition{Remaining: 5000}, 100, 5000), "0-1999#1")
	is(t, p.Acknowledge(0, "", []Ack{{1, 1999, []int8{AckAccept}}}), nil)
	same(t, take(p, Acquisition{Remaining: 1}, 100, 5000), "")
	p.ReleaseMemberRecords(0, "")
	p.DiscardBelowLogStart(1)
	same(t, take(p, Acquisition{Remaining: 1}, 100, 5000), "2000-2099#1")
	p.ReleaseMemberRecords(0, "")
	p.DiscardBelowLogStart(1 << 40)
	same(t, p.Snapshot().Start, 1<<40)
}

func TestAcknowledgementsAreAtomic(t *testing.T) {
	p := NewPartition(group.ClockReading{}, State{}, 0, defaults())
	take(p, Acquisition{Member: "a", Remaining: 10}, 10, 10)
	is(t, p.Acknowledge(0, "a", []Ack{{0, 4, []int8{AckAccept}}, {5, 10, []int8{AckAccept}}}), ErrNotAcquired)
	is(t, p.Acknowledge(0, "b", []Ack{{0, 4, []int8{AckAccept}}}), ErrNotAcquired)
	same(t, p.CountInState(RecordAcquired), 10)
	is(t, p.Acknowledge(20*time.Second, "a", []Ack{{0, 4, []int8{AckRenew}}}), nil)
	is(t, p.Acknowledge(40*time.Second, "a", []Ack{{5, 5, []int8{AckAccept}}}), ErrNotAcquired)
	is(t, p.Acknowledge(40*time.Second, "a", []Ack{{0, 4, []int8{AckAccept}}}), nil)
	is(t, p.Acknowledge(40*time.Second, "b", []Ack{{0, 4, []int8{AckReject}}}), nil) // below the start
}

func TestMalformedAcknowledgements(t *testing.T) {
	one := []int8{AckAccept}
	for _, acks := range [][]Ack{
		{{0, 2, nil}},
		{{0, 2, []int8{1, 1}}},
		{{0, 0, []int8{5}}},
		{{0, 0, []int8{-1}}},
		{{0, 0, []int8{AckRenew}}},
		{{2, 1, one}},
		{{-1, 1, one}},
		{{0, math.MaxInt64, one}},
		{{0, 2, one}, {2, 3, one}},
	} {
		is(t, CheckAcks(acks, false), ErrInvalidAck)
	}
}
