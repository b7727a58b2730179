package expiry

import (
	"maps"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestOneWrongClockOfThreeIsOutvoted(t *testing.T) {
	for _, skew := range []time.Duration{year, 2 * time.Hour, 30 * time.Minute, -2 * time.Hour, -year} {
		for _, when := range []string{"running", "stopped", "replaced"} {
			t.Run(skew.String()+" "+when, func(t *testing.T) { testWrongClock(t, skew, when) })
		}
	}
}

func testWrongClock(t *testing.T, skew time.Duration, when string) {
	r := newTestCluster(t, nil, nil, nil)
	r.apply(metadata.CreateTopic{ID: uuid.UUID{9}, Name: "t", Partitions: [][]metadata.BrokerID{{1}}})
	right, wrong, old := r.brokers[0], r.brokers[2], r.now
	if when != "running" {
		r.stop(wrong)
	}
	if when == "replaced" {
		wrong.stored = PeerMessage{}
	}
	wrong.skew = skew
	if when != "running" {
		r.start(wrong)
	}
	if wrong.TrustedNow(r.read(wrong)).After(r.now) {
		t.Error("it deletes by its own clock before it has asked the others")
	}
	r.pass(25 * time.Hour)
	r.wantNow(right, 0)
	r.wantNow(wrong, min(0, skew))
	stamp := wrong.Timestamp(r.read(wrong))
	if !stamp.Equal(r.now) {
		t.Errorf("its stamp is %s off", stamp.Sub(r.now))
	}
	for _, b := range r.brokers {
		if off, sure := b.ClockSkews(); !sure || !maps.Equal(off, map[metadata.BrokerID]time.Duration{1: 0, 2: 0, 3: skew}) {
			t.Errorf("skews %v, sure %t", off, sure)
		}
	}
	if _, impaired := right.WrongClocks(r.im)[3]; impaired != (skew < -time.Hour) {
		t.Errorf("impaired: %t", impaired)
	}
	wrong.skew = 0
	r.round()
	r.wantNow(wrong, 0)
	r.wantExpired(old, day, true)
	r.wantExpired(stamp, time.Minute, false)
	if jump, _ := wrong.UnconfirmedClockJump(r.read(wrong)); jump != 0 {
		t.Errorf("it doubts a correction of %s that the others confirm", jump)
	}
}

func TestEarlierOfTwoClocksIsUsed(t *testing.T) {
	r := newTestCluster(t, nil, nil)
	r.brokers[1].skew = -2 * time.Hour
	r.pass(time.Minute)
	r.wantNow(r.brokers[0], -2*time.Hour)
	if _, sure := r.brokers[0].ClockSkews(); sure || !r.brokers[0].Timestamp(r.read(r.brokers[0])).Equal(r.now) {
		t.Error("one of two clocks is taken for the right one")
	}
}

func TestStartupAfterLongDowntimeDelaysExpiry(t *testing.T) {
	for _, n := range []int{1, 3} {
		for _, skew := range []time.Duration{time.Hour, year} {
			r := newTestCluster(t, make([]settings, n)...)
			setAll := func(skew time.Duration) {
				for _, b := range r.brokers {
					b.skew = skew
				}
			}
			r.stop(r.brokers...)
			setAll(skew)
			for range 2 { // a restart neither ends nor extends the delay
				r.start(r.brokers...)
				r.pass(2 * time.Minute)
				r.wantNow(r.brokers[0], 0)
				r.stop(r.brokers...)
			}
			r.start(r.brokers...)
			r.pass(startupTrustDelay - 4*time.Minute)
			r.wantNow(r.brokers[0], skew)
			setAll(0)
			r.wantNow(r.brokers[0], 0)
			stamp := r.now
			r.pass(time.Hour)
			r.wantExpired(stamp, 50*time.Minute, true) // the false downtime is discarded
		}
	}
}

func TestExpiryIsDelayedOncePerDowntime(t *testing.T) {
	r := newTestCluster(t, nil)
	b := r.brokers[0]
	runAfter := func(downtime, skew, want time.Duration) {
		t.Helper()
		r.stop(b)
		r.now, b.skew = r.now.Add(downtime), skew
		r.start(b)
		r.pass(time.Minute)
		r.wantNow(b, want)
	}
	runAfter(day, 0, -day)
	runAfter(day, 0, -day) // the first day counts by now
	runAfter(startupTrustDelay, 0, 0)
	runAfter(0, year, 0)
	runAfter(time.Hour, 0, -time.Hour) // the wrong time is discarded
}

func TestClockJumpIsTrustedAfterADayAndSuspendImmediately(t *testing.T) {
	r := newTestCluster(t, nil)
	b, stamp := r.brokers[0], r.now
	r.now = r.now.Add(8 * time.Hour)
	r.wantNow(b, 0)
	r.wantExpired(stamp, time.Hour, false)
	b.skew = year
	r.pass(23 * time.Hour)
	r.wantNow(b, 0)
	r.pass(2 * time.Hour)
	r.wantNow(b, year)
}

func TestClockInLateResponseIsIgnored(t *testing.T) {
	r := newTestCluster(t, nil, nil)
	b, sent, resp := r.brokers[0], r.read(r.brokers[0]), r.brokers[1].MessageToPersist(r.read(r.brokers[1]))
	r.now = r.now.Add(time.Minute)
	b.HandleResponse(2, resp, sent, r.read(b))
	r.wantNow(b, 0)
}

func TestDowntimeDoesNotCountTowardsExpiry(t *testing.T) {
	for name, c := range map[string]struct {
		brokers, stopped int
		counts           bool
	}{"alone": {1, 1, false}, "all": {3, 3, false}, "the quorum": {3, 2, false}, "one of three": {3, 1, true}} {
		t.Run(name, func(t *testing.T) {
			r := newTestCluster(t, make([]settings, c.brokers)...)
			stamp := r.now
			for _, off := range []time.Duration{day, 40 * time.Minute} {
				r.pass(time.Hour)
				r.stop(r.brokers[:c.stopped]...)
				r.pass(off)
				r.start(r.brokers[:c.stopped]...)
			}
			r.pass(45 * time.Minute)
			if c.brokers > 1 { // a broker with a new disk receives the downtimes
				r.brokers[0].stored = PeerMessage{}
				r.start(r.brokers[0])
				r.round()
			}
			r.wantExpired(stamp, 3*time.Hour, c.counts)
			r.pass(30 * time.Minute)
			r.wantExpired(stamp, 3*time.Hour, true)
		})
	}
}

func TestCorrectingSlowStandaloneClockExpiresNothing(t *testing.T) {
	for _, skew := range []time.Duration{-45 * time.Minute, -year} {
		for _, restarts := range []bool{false, true} {
			r := newTestCluster(t, nil)
			b := r.brokers[0]
			r.stop(b)
			b.skew = skew
			r.start(b)
			r.pass(time.Minute)
			stamp := b.Timestamp(r.read(b))
			if restarts {
				r.stop(b)
			}
			b.skew = 0
			if restarts {
				r.start(b)
			}
			r.pass(20 * time.Minute)
			r.wantExpired(stamp, 30*time.Minute, false)
			r.pass(20 * time.Minute)
			r.wantExpired(stamp, 30*time.Minute, true)
		}
	}
}

func TestDowntimeListIsBounded(t *testing.T) {
	r := newTestCluster(t, nil)
	stamp := r.now
	for range 2 * maxDowntimes {
		r.now = r.now.Add(day)
		r.round()
		r.pass(time.Minute)
	}
	r.wantExpired(stamp, 2*maxDowntimes*time.Minute, false)
	r.wantExpired(stamp, maxDowntimes/2*time.Minute, true)
	if n := len(r.brokers[0].running.downtimes); n != maxDowntimes {
		t.Errorf("%d pauses", n)
	}
}
