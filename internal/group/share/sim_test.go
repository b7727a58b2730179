package share

import (
	"errors"
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
)

var (
	seeds = flag.Int("seeds", 3000, "number of simulations")
	first = flag.Int("first", 1, "the first seed")
)

var members = []string{"a", "b", "c"}

// world simulates one share partition with its store, its current and former leaders, and its
// consumers. Leaders are killed, or are suspended and resume after their successor has taken over.
// Saves are delayed, lost, repeated and reordered, and offsets are reset. Most worlds have a retry
// backoff or a delivery delay, which change over time, and producers with wrong clocks.
type world struct {
	*rand.Rand
	t            *testing.T
	seed         int
	conf         config.ShareGroup
	now          time.Duration
	log          []StateBatch // record batches; those with the status RecordArchived are transaction markers
	stamps       []stamp      // of each record batch
	state        *State
	epoch        int32
	leaders      []*simLeader
	delayedSaves []Op // saves that timed out and may still arrive
	outcomes     *outcomes
	seen         map[string]int
}

// stamp has the newest timestamp of a record batch, and the time at which it was written.
type stamp struct{ timestamp, written time.Duration }

// outcomes records what happened to each offset since the last reset.
type outcomes [512]struct {
	acquired, delivered                         int
	inherited                                   int // deliveries that a change of leader has interrupted after a renewal
	accepted, rejected, confirmed, deadLettered bool
	renewed                                     bool
}

type simLeader struct {
	*Partition
	outcomes     *outcomes
	locks        map[int64]offsetRun
	loaded       time.Duration
	returned     map[int64]time.Duration // when the last delivery of an offset ended, or will end
	lowest       config.ShareGroup       // the shortest waits since it was loaded
	held         []offsetRun             // delivered, and not acknowledged yet
	save         *Op
	saving, next []func(ok bool)
}

func (w *world) require(ok bool, rule string, offset int64) {
	if !ok {
		w.t.Fatalf("-first=%d -seeds=1: offset %d: %s", w.seed, offset, rule)
	}
}

// store applies an operation to a coordinator that has just loaded its log.
func (w *world) store(op Op) error {
	next, err := op.Apply(w.state, w.now.Milliseconds())
	r := StateRecord{State: next}
	loaded, decodeErr := DecodeStateRecord(r.EncodeKey(), r.EncodeValue())
	w.require(decodeErr == nil, "the state cannot be decoded", 0)
	w.require(op.Kind != OpWriteAsOwner || next.Start >= w.state.Start, "the start offset went back", 0)
	w.state = loaded.State
	return err
}

func (w *world) end() int64 {
	if len(w.log) == 0 {
		return 0
	}
	return w.log[len(w.log)-1].Last + 1
}

func (w *world) produce() {
	b := StateBatch{First: w.end() + w.Int64N(9)/8*3} // some follow a gap
	b.Last = b.First + w.Int64N(8)
	if w.IntN(8) == 0 {
		b.Last, b.Status = b.First, RecordArchived
	}
	if b.Last < int64(len(w.outcomes)) {
		skew := []time.Duration{0, 0, -10 * time.Second, 10 * time.Second, 1000 * time.Hour}[w.IntN(5)]
		w.log, w.stamps = append(w.log, b), append(w.stamps, stamp{max(0, w.now+skew), w.now})
	}
}

func (w *world) clocks() group.ClockReading {
	return group.ClockReading{Mono: w.now, Wall: w.now.Milliseconds()}
}

func (w *world) drawWaits() {
	draw := func() time.Duration { return time.Duration(w.IntN(2)*(1+w.IntN(20))) * time.Second }
	c := &w.conf
	c.Backoff, c.MaxBackoff, c.Delay = draw(), 3*draw(), draw()
	for _, l := range w.leaders {
		low := &l.lowest
		low.Backoff, low.MaxBackoff = min(low.Backoff, c.Backoff), min(low.MaxBackoff, c.MaxBackoff)
		low.Delay = min(low.Delay, c.Delay)
	}
}

// requireDue checks that a delivery is not early.
func (w *world) requireDue(l *simLeader, offset int64, delivery int16) {
	c := l.lowest
	if delivery > 1 {
		pause := min(c.Backoff<<(delivery-2), max(c.Backoff, c.MaxBackoff))
		w.require(w.now >= max(l.loaded, l.returned[offset])+pause, "delivered before the end of its pause", offset)
	} else if l.outcomes[offset].acquired == 0 {
		s := w.stamps[slices.IndexFunc(w.log, func(b StateBatch) bool { return b.Last >= offset })]
		w.require(w.now >= min(s.timestamp, s.written)+c.Delay, "delivered before the end of the delay", offset)
	}
	l.returned[offset] = w.now + w.conf.LockDuration
}

func (w *world) elect() {
	w.epoch += w.Int32N(2) // a leader also reloads within its epoch
	w.require(w.store(Op{Kind: OpTakeOwnership, LeaderEpoch: w.epoch}) == nil, "the claim failed", 0)
	w.leaders = append(w.leaders, &simLeader{
		Partition: NewPartition(w.clocks(), *w.state, 0, &w.conf), outcomes: w.outcomes, locks: map[int64]offsetRun{},
		loaded: w.now, returned: map[int64]time.Duration{}, lowest: w.conf,
	})
	l := w.leaders[len(w.leaders)-1]
	for _, r := range l.runs {
		if r.Status != RecordAcquired {
			continue
		}
		l.held = append(l.held, r)
		for _, o := range offsets(r.StateBatch) {
			w.require(l.outcomes[o].renewed, "a lock was inherited that nobody has renewed", o)
			l.locks[o] = r
			l.outcomes[o].inherited++
		}
	}
}

func (w *world) reset() {
	w.now += time.Millisecond
	if w.IntN(2) == 0 {
		w.require(w.store(Op{Kind: OpDelete}) == nil, "the deletion failed", 0)
	}
	w.require(w.store(Op{Kind: OpInitialize, Start: NoStartOffset}) == nil, "the reset failed", 0)
	w.outcomes = new(outcomes)
}

func (w *world) kill(l *simLeader) {
	w.leaders = slices.DeleteFunc(w.leaders, func(other *simLeader) bool { return other == l })
	if l.save != nil {
		w.delayedSaves = append(w.delayedSaves, *l.save)
	}
	if len(w.leaders) == 0 {
		w.elect()
	}
}

// write takes the next step of a leader's save.
func (w *world) write(l *simLeader, timeout bool) {
	if l.save == nil {
		l.saving, l.next = l.next, nil
		if l.Dirty() {
			l.save = &Op{Kind: OpWriteAsOwner, State: l.Snapshot()}
			return
		}
	}
	var err error
	if l.save != nil && timeout {
		w.delayedSaves, err = append(w.delayedSaves, *l.save), errors.New("timeout")
		l.MarkDirty()
	} else if l.save != nil {
		if err = w.store(*l.save); err != nil {
			w.seen["fenced"]++
			w.kill(l)
		}
	}
	for _, done := range l.saving {
		done(err == nil)
	}
	l.save, l.saving = nil, nil
}

func offsets(batches ...StateBatch) (out []int64) {
	for _, b := range batches {
		for o := b.First; o <= b.Last; o++ {
			out = append(out, o)
		}
	}
	return out
}

func (w *world) fetch(l *simLeader, member string) {
	l.ObserveLogEnd(w.clocks(), w.end())
	a := &Acquisition{Member: member, Remaining: 1 + w.Int64N(12), HardLimit: w.IntN(2) == 0, BatchSize: w.Int64N(6)}
	at := int64(0)
	for i, b := range w.log {
		if _, open := l.NextAvailableOffset(at); !open || a.Full() {
			break
		}
		l.SkipOffsets(at, b.First-1)
		if b.Status == RecordArchived {
			l.SkipOffsets(b.First, b.Last)
		} else {
			l.ApplyDeliveryDelay(w.now, b.Last, w.stamps[i].timestamp.Milliseconds())
			l.Acquire(w.now, a, b.First, b.Last)
		}
		at = b.Last + 1
	}
	w.require(!a.HardLimit || a.Remaining >= 0, "more records than asked for", at)
	for _, b := range a.Batches {
		for _, o := range offsets(b) {
			w.requireDue(l, o, b.Deliveries)
		}
	}
	if l.CountInState(RecordBackingOff) > 0 && l.isDelayed() {
		w.seen["waiting"]++
	}
	lock, finished := offsetRun{member: member, until: w.now + w.conf.LockDuration}, int64(-1)
	for _, o := range offsets(a.Batches...) {
		w.require(l.locks[o].until <= w.now, "acquired while it is locked", o)
		l.locks[o] = lock
		l.outcomes[o].acquired++
		if l.outcomes[o].confirmed {
			finished = o
		}
	}
	l.next = append(l.next, func(ok bool) {
		if !ok {
			l.UndoAcquire(member, a.Batches)
			for _, o := range offsets(a.Batches...) {
				if l.statusOf(o) != RecordAcquired {
					delete(l.locks, o)
					delete(l.returned, o)
				}
			}
			return
		}
		w.require(finished < 0, "delivered after its acknowledgement was confirmed", finished)
		for _, o := range offsets(a.Batches...) {
			l.outcomes[o].delivered++
			w.require(l.outcomes[o].delivered-l.outcomes[o].inherited <= w.conf.DeliveryLimit, "delivered beyond the limit", o)
		}
		for _, b := range a.Batches {
			l.held = append(l.held, offsetRun{StateBatch: b, member: member})
		}
	})
}

func (p *Partition) statusOf(offset int64) RecordState {
	if offset < p.start {
		return RecordArchived
	}
	return p.runs[p.findRun(offset)].Status
}

func (w *world) acknowledge(l *simLeader, choices ...int8) {
	i := w.IntN(len(l.held))
	h := l.held[i]
	l.held = slices.Delete(l.held, i, i+1)
	ack := Ack{First: h.First, Last: h.Last}
	for range h.Len() {
		ack.Types = append(ack.Types, choices[w.IntN(len(choices))])
	}
	l.ExpireLocksAndDelays(w.now)
	start := l.start
	if l.Acknowledge(w.now, h.member, []Ack{ack}) != nil {
		w.seen["late"]++
		return
	}
	for o := max(h.First, start); o <= h.Last; o++ {
		w.require(l.locks[o].member == h.member && l.locks[o].until > w.now, "acknowledged without its lock", o)
		delete(l.locks, o)
		l.returned[o] = w.now
		switch kind, f := ack.Types[o-h.First], &l.outcomes[o]; kind {
		case AckRenew:
			f.renewed = true
			l.locks[o] = offsetRun{member: h.member, until: w.now + w.conf.LockDuration}
			l.held = append(l.held, offsetRun{First: o, Last: o, member: h.member})
		case AckAccept, AckReject:
			f.accepted, f.rejected = f.accepted || kind == AckAccept, f.rejected || kind == AckReject
			l.next = append(l.next, func(ok bool) { f.confirmed = f.confirmed || ok })
		}
	}
}

func (w *world) disconnect(l *simLeader, member string) {
	l.ReleaseMemberRecords(w.now, member)
	for o, lock := range l.locks {
		if lock.member == member {
			l.returned[o] = min(l.returned[o], w.now)
			delete(l.locks, o)
		}
	}
}

func (w *world) forward(l *simLeader) {
	due := l.PendingDeadLetters(1 + w.Int64N(10))
	for _, o := range offsets(due...) {
		f := &l.outcomes[o]
		w.require(f.rejected || f.acquired >= w.conf.DeliveryLimit, "given up too early", o)
		f.deadLettered = true
		if !f.rejected {
			w.seen["exhausted"]++
		}
	}
	l.Archive(due)
}

func (w *world) step() {
	l, member := w.leaders[w.IntN(len(w.leaders))], members[w.IntN(len(members))]
	switch n := w.IntN(200); {
	case n < 15:
		w.produce()
	case n < 55:
		w.fetch(l, member)
	case n < 90 && len(l.held) > 0:
		w.acknowledge(l, AckAccept, AckAccept, AckAccept, AckAccept, AckRelease, AckRelease, AckReject, AckRenew)
	case n < 160:
		w.write(l, w.IntN(8) == 0)
	case n < 170:
		w.now += time.Duration(w.IntN(20)) * time.Second
	case n < 174:
		w.disconnect(l, member)
	case n < 184 && len(w.delayedSaves) > 0:
		_ = w.store(w.delayedSaves[w.IntN(len(w.delayedSaves))])
	case n < 194:
		w.forward(l)
	case n < 196:
		w.kill(l)
	case n < 199:
		w.elect()
	case w.IntN(3) == 0:
		w.reset()
	default:
		w.drawWaits()
	}
}

// heal lets one consumer accept everything, and then checks that no record is lost or stuck.
func (w *world) heal() {
	for round := 0; w.state.Start < w.end(); round++ {
		w.require(round < 1000, "stuck", w.state.Start)
		l := w.leaders[len(w.leaders)-1]
		l.held = nil
		w.now += time.Second
		l.MarkDirty()
		w.fetch(l, "last")
		for range 3 {
			if slices.Contains(w.leaders, l) {
				w.write(l, false)
			}
		}
		for len(l.held) > 0 {
			w.acknowledge(l, AckAccept)
		}
		w.forward(l)
	}
	for _, b := range w.log {
		for _, o := range offsets(b) {
			f := w.outcomes[o]
			w.require(b.Status == RecordArchived || f.accepted || f.deadLettered, "lost", o)
			w.require(b.Status != RecordArchived || f.acquired == 0, "a marker was delivered", o)
		}
	}
}

// No record of a share group is lost or stuck, or locked by two members of one leader.
func TestSimulation(t *testing.T) {
	seen := map[string]int{}
	for seed := *first; seed < *first+*seeds; seed++ {
		w := &world{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), t: t, seed: seed, seen: seen}
		w.conf = config.ShareGroup{
			LockDuration: 30 * time.Second, DeliveryLimit: 2 + w.IntN(5), MaxLocks: 5 + w.IntN(60), Renew: true,
			DeadLetters: config.DeadLetters{Topic: "dlq"},
		}
		w.drawWaits()
		w.reset()
		w.elect()
		for range 400 {
			w.step()
		}
		w.heal()
	}
	t.Logf("%d seeds: %v", *seeds, seen)
	if *seeds >= 100 && len(seen) != 4 {
		t.Errorf("want fenced leaders, late acknowledgements, and waiting and exhausted records, saw %v", seen)
	}
}
