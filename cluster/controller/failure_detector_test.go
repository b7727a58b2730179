package controller

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// livenessFixture has brokers 1 (this one) to 4, and a fake clock.
type livenessFixture struct {
	*FailureDetector
	now     time.Time
	brokers []*metadata.Broker
}

func newLivenessFixture() *livenessFixture {
	b := &livenessFixture{now: time.Unix(1000, 0)}
	b.FailureDetector = NewFailureDetector(b.now)
	for id := metadata.BrokerID(1); id <= 4; id++ {
		b.brokers = append(b.brokers, &metadata.Broker{ID: id, Incarnation: uuid.UUID{byte(id)}})
	}
	return b
}

func (b *livenessFixture) member(id metadata.BrokerID) metadata.Member {
	return metadata.Member{Broker: id, Incarnation: b.brokers[id-1].Incarnation}
}

// run advances the clock while the given brokers send heartbeats, and returns the first fence
// decisions and when they were made.
func (b *livenessFixture) run(d time.Duration, heard ...metadata.BrokerID) ([]FenceDecision, time.Duration) {
	for passed := time.Duration(0); passed < d; {
		b.now, passed = b.now.Add(25*time.Millisecond), passed+25*time.Millisecond
		for _, id := range heard {
			b.RecordHeartbeat(b.member(id), b.now)
		}
		if v := b.Tick(b.now, b.brokers, b.member(1)); len(v) > 0 {
			return v, passed
		}
	}
	return nil, 0
}

func TestExitedBrokerIsFencedImmediately(t *testing.T) {
	b := newLivenessFixture()
	b.run(time.Second, 2, 3, 4)
	b.RecordExit(metadata.Member{Broker: 3, Incarnation: uuid.UUID{99}}, b.now) // a previous incarnation
	if v, _ := b.run(time.Second, 2, 3, 4); v != nil {
		t.Errorf("the end of an earlier start: %v", v)
	}
	b.RecordExit(b.member(3), b.now)
	v, after := b.run(time.Second, 2, 4)
	if len(v) != 1 || v[0] != (FenceDecision{b.member(3), FenceReasonExited}) || after != 25*time.Millisecond {
		t.Errorf("%v after %s", v, after)
	}
}

func TestExitSeenBeforeTheControllerTermFencesTheBroker(t *testing.T) {
	b := newLivenessFixture()
	b.RecordExit(b.member(2), b.now)
	b.now = b.now.Add(time.Second)
	b.BeginTerm(b.now)
	if v, after := b.run(time.Second, 3, 4); len(v) != 1 || v[0].Member.Broker != 2 || after > 25*time.Millisecond {
		t.Errorf("%v after %s", v, after)
	}
}

func TestSilentBrokerIsFencedAfterTimeout(t *testing.T) {
	b := newLivenessFixture()
	v, after := b.run(5*time.Second, 2, 4)
	if len(v) != 1 || v[0] != (FenceDecision{b.member(3), FenceReasonUnresponsive}) ||
		after < silenceTimeout || after > silenceTimeout+100*time.Millisecond {
		t.Errorf("%v after %s", v, after)
	}
}

// A broker that sends heartbeats is alive. Gossip only shortens the timeout for a silent one.
func TestGossipAloneDoesNotFenceABroker(t *testing.T) {
	b := newLivenessFixture()
	b.run(time.Second, 2, 3, 4)
	for id := metadata.BrokerID(2); id <= 4; id++ {
		b.RecordGossip(b.member(id), false, b.now)
	}
	if v, _ := b.run(time.Minute, 2, 3, 4); v != nil {
		t.Errorf("brokers that answer are dead: %v", v)
	}
	v, after := b.run(5*time.Second, 2, 4)
	if len(v) != 1 || v[0] != (FenceDecision{b.member(3), FenceReasonGossip}) ||
		after < suspectedTimeout || after > suspectedTimeout+100*time.Millisecond {
		t.Errorf("%v after %s", v, after)
	}
	b.RecordGossip(b.member(3), true, b.now)
	b.RecordHeartbeat(b.member(3), b.now)
	if _, after := b.run(5*time.Second, 2, 4); after < silenceTimeout {
		t.Errorf("gossip has taken it back, and it was dead after %s", after)
	}
}

// If several brokers fall silent together, the controller itself may be disconnected.
func TestSimultaneousFailuresDelayFencing(t *testing.T) {
	b := newLivenessFixture()
	b.run(time.Second, 2, 3, 4)
	v, after := b.run(10*time.Second, 4)
	if len(v) != 2 || after < silenceTimeout+multiFailureDelay || after > silenceTimeout+multiFailureDelay+100*time.Millisecond {
		t.Errorf("%v after %s", v, after)
	}
}

// A controller that was stopped for half a minute does not count that time as the other brokers'
// silence.
func TestPausedControllerDoesNotFenceOtherBrokers(t *testing.T) {
	b := newLivenessFixture()
	b.RecordHeartbeatResponse(b.member(4), b.now)
	b.run(time.Second, 2, 3, 4)
	b.now = b.now.Add(30 * time.Second)
	if v, _ := b.run(silenceTimeout - 100*time.Millisecond); v != nil {
		t.Errorf("dead after this process slept: %v", v)
	}
}

// The next controller has been polling the hung one all along, so the silence before its term
// counts.
func TestHungControllerIsFencedByItsSuccessor(t *testing.T) {
	b := newLivenessFixture()
	b.RecordHeartbeatResponse(b.member(4), b.now)
	b.now = b.now.Add(time.Second)
	b.BeginTerm(b.now)
	v, after := b.run(5*time.Second, 2, 3)
	if len(v) != 1 || v[0] != (FenceDecision{b.member(4), FenceReasonUnresponsive}) ||
		after > silenceTimeout-time.Second+100*time.Millisecond {
		t.Errorf("%v after %s", v, after)
	}
}

// What was recorded about a broker before it was fenced does not fence it again when it returns.
func TestLivenessStateIsResetAfterFencing(t *testing.T) {
	b := newLivenessFixture()
	b.run(silenceTimeout+time.Second, 2, 4)
	b.RecordExit(b.member(3), b.now)
	fenced := *b.brokers[2]
	fenced.Fenced = true
	back := b.brokers[2]
	b.brokers[2] = &fenced
	b.run(10*time.Second, 2, 4)
	b.brokers[2] = back
	if v, after := b.run(silenceTimeout-100*time.Millisecond, 2, 4); v != nil {
		t.Errorf("fenced again %s after it was back: %v", after, v)
	}
}

func TestStateOfUnregisteredProcessesExpires(t *testing.T) {
	b := newLivenessFixture()
	for i := range 1000 {
		b.RecordHeartbeat(metadata.Member{Broker: 9, Incarnation: uuid.UUID{1, byte(i >> 8), byte(i)}}, b.now)
	}
	b.run(2*unregisteredTTL, 2, 3, 4)
	if len(b.processes) > len(b.brokers) {
		t.Errorf("%d processes are remembered", len(b.processes))
	}
}

// This test simulates ten minutes on overloaded CPUs. Heartbeats are delayed by up to just below
// the timeout, gossip flaps, and the controller itself runs rarely and is sometimes paused.
func TestCPUStarvationBelowTheTimeoutsFencesNoBroker(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
	b := newLivenessFixture()
	due := map[metadata.BrokerID]time.Time{2: b.now, 3: b.now, 4: b.now}
	given := map[metadata.BrokerID]bool{}
	for end := b.now.Add(10 * time.Minute); b.now.Before(end); {
		pause := upTo(maxTickGap - 50*time.Millisecond)
		if rng.IntN(50) == 0 {
			pause = maxTickGap + upTo(time.Minute)
		}
		next := b.now.Add(pause)
		for id := metadata.BrokerID(2); id <= 4; id++ {
			limit := silenceTimeout
			if given[id] {
				limit = suspectedTimeout
			}
			if pause > maxTickGap { // heartbeats sent meanwhile are waiting in the sockets
				due[id] = next.Add(upTo(limit - maxTickGap))
			}
			for !due[id].After(next) {
				at := due[id]
				b.RecordHeartbeat(b.member(id), at)
				given[id] = rng.IntN(3) == 0
				b.RecordGossip(b.member(id), !given[id], at)
				limit = silenceTimeout
				if given[id] {
					limit = suspectedTimeout
				}
				due[id] = at.Add(100*time.Millisecond + upTo(limit-100*time.Millisecond))
			}
		}
		b.now = next
		if v := b.Tick(b.now, b.brokers, b.member(1)); len(v) > 0 {
			t.Fatalf("%s before the end: %v", end.Sub(b.now), v)
		}
	}
}

// An election, a pause of this process or another controller's term has ended the heartbeats to a
// former controller. It was not silent; it was just not polled.
//
// A broker is not fenced for being busy, or for heartbeats that nobody sent.
func TestFormerControllerIsNotFencedWhileNotPolled(t *testing.T) {
	for name, meanwhile := range map[string]func(*livenessFixture){
		"a pause before the term": func(b *livenessFixture) { b.now = b.now.Add(3 * time.Second) },
		"a pause between heartbeats": func(b *livenessFixture) {
			b.now = b.now.Add(3 * time.Second)
			b.RecordHeartbeatSent(4, b.now)
		},
		"another controller": func(b *livenessFixture) {
			for range 100 {
				b.now = b.now.Add(200 * time.Millisecond)
				b.RecordHeartbeatSent(3, b.now)
				b.RecordHeartbeatResponse(b.member(3), b.now)
			}
		},
	} {
		b := newLivenessFixture()
		b.RecordHeartbeatResponse(b.member(4), b.now)
		meanwhile(b)
		b.BeginTerm(b.now)
		if v, after := b.run(silenceTimeout-100*time.Millisecond, 2, 3); v != nil {
			t.Errorf("%s: %v after %s", name, v, after)
		}
	}
}

func TestGossipDoesNotShortenTheTimeoutOfAStalledProcess(t *testing.T) {
	b := newLivenessFixture()
	b.run(time.Second, 2, 3, 4)
	b.RecordPortOpen(b.member(3), b.now)
	b.RecordGossip(b.member(3), false, b.now)
	if v, after := b.run(5*time.Second, 2, 4); len(v) != 1 || v[0].Reason != FenceReasonUnresponsive || after < silenceTimeout {
		t.Errorf("%v after %s", v, after)
	}
	b.RecordHeartbeat(b.member(3), b.now) // a heartbeat resets what was known about its port
	if v, after := b.run(5*time.Second, 2, 4); len(v) != 1 || v[0].Reason != FenceReasonGossip {
		t.Errorf("%v after %s", v, after)
	}
}

func TestRackFailureIsFencedWithoutExtraDelay(t *testing.T) {
	for name, c := range map[string]struct {
		racks            string
		stalled, delayed bool
	}{
		"one rack":              {racks: "abbc"},
		"two racks":             {racks: "abca", delayed: true},
		"no other rack answers": {racks: "aaaa", delayed: true},
		"their ports accept":    {racks: "abbc", stalled: true, delayed: true},
	} {
		b := newLivenessFixture()
		for i, rack := range c.racks {
			b.brokers[i].Rack = string(rack)
		}
		b.run(time.Second, 2, 3, 4)
		if c.stalled {
			b.RecordPortOpen(b.member(2), b.now)
			b.RecordPortOpen(b.member(3), b.now)
		}
		v, after := b.run(10*time.Second, 4)
		if len(v) != 2 || after < silenceTimeout || (after > silenceTimeout+multiFailureDelay) != c.delayed {
			t.Errorf("%s: %v after %s", name, v, after)
		}
	}
}

func TestControllersPreviousIncarnationIsFencedLast(t *testing.T) {
	b := newLivenessFixture()
	restarted := b.member(1)
	restarted.Incarnation[0]++
	var v []FenceDecision
	for range 100 {
		b.now = b.now.Add(100 * time.Millisecond)
		v = b.Tick(b.now, b.brokers, restarted)
	}
	if len(v) != 4 || v[3].Member != b.member(1) {
		t.Errorf("the order is %v", v)
	}
}
