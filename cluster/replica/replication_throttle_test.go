package replica

import (
	"math"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/ratelimit"
)

func TestThrottleAchievesConfiguredRate(t *testing.T) {
	b := &ratelimit.Limiter{Burst: throttleBurst}
	now := testTime
	b.SetRate(1000)
	sent := 0
	for end := now.Add(10 * time.Second); now.Before(end); {
		if delay := chargeThrottle(b, 0, now); delay > 0 {
			now = now.Add(delay)
			continue
		}
		b.Take(300, now)
		sent += 300
		now = now.Add(time.Millisecond)
	}
	if sent < 9_000 || sent > 11_500 {
		t.Errorf("%d bytes in ten seconds at 1,000 bytes a second", sent)
	}
	b.SetRate(math.MaxInt64)
	b.Take(1<<40, now)
	if chargeThrottle(b, 0, now) != 0 {
		t.Error("slowed without a limit")
	}
	b.SetRate(0)
	if delay := chargeThrottle(b, 0, now); delay <= 0 || delay > ratelimit.MaxDelay {
		t.Errorf("a rate of nothing pauses %v", delay)
	}
}

func TestThrottledReplicas(t *testing.T) {
	for _, c := range []struct {
		list []string
		want [3]bool // 0:1, 0:2, 1:1
	}{
		{nil, [3]bool{}},
		{[]string{"*"}, [3]bool{true, true, true}},
		{[]string{"0:1", "1:1"}, [3]bool{true, false, true}},
		{[]string{"nonsense", "0:2"}, [3]bool{false, true, false}},
	} {
		h := parseThrottled(c.list)
		if got := [3]bool{h.has(0, 1), h.has(0, 2), h.has(1, 1)}; got != c.want {
			t.Errorf("%q: %v", c.list, got)
		}
	}
}

func TestISRTrafficLeavesNoLastingThrottleDebt(t *testing.T) {
	b, now := newTestPartition(t, false), testTime
	b.env.mono = func() time.Time { return now }
	b.env.leaderThrottle.SetRate(1000)
	b.Settings().leaderThrottled.all = true
	m := led(1, 6)
	m.Replicas, m.ISR = []metadata.BrokerID{1, 2, 3}, []metadata.BrokerID{1, 2}
	b.ApplyRole(m)
	delayed := func(after time.Duration) bool {
		now = now.Add(after)
		return b.throttleDelay(3, m.ISR) > 0
	}
	for range 1000 {
		b.countSent(2, 500)
	}
	if !delayed(0) || delayed(2*time.Second) {
		t.Error("the bytes for an in-sync follower must delay the others, but only for a moment")
	}
	for range 10 {
		b.countSent(3, 500)
	}
	if !delayed(3 * time.Second) {
		t.Error("the bytes for a follower outside the ISR are forgiven")
	}
}
