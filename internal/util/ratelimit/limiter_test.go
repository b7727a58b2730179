package ratelimit

import (
	"context"
	"errors"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// timeToPass returns how long the limiter takes to admit the amounts, to the millisecond.
func timeToPass(t *testing.T, p *Limiter, amounts ...int64) time.Duration {
	began := time.Now()
	for _, n := range amounts {
		if err := p.Wait(t.Context(), n); err != nil {
			t.Error(err)
		}
	}
	return time.Since(began).Round(time.Millisecond)
}

func TestIdleTimeAccumulatesUpToBurst(t *testing.T) {
	wants := map[time.Duration]time.Duration{0: 10 * time.Second, time.Second: 9 * time.Second, UnlimitedBurst: 0}
	for burst, want := range wants {
		synctest.Test(t, func(t *testing.T) {
			p := &Limiter{Burst: burst}
			p.SetRate(100)
			if took := timeToPass(t, p, 500, 50, 0); took != 5500*time.Millisecond {
				t.Errorf("burst %v: 550 units took %v", burst, took)
			}
			time.Sleep(time.Hour)
			if took := timeToPass(t, p, 1000, 0); took != want {
				t.Errorf("burst %v: after an idle hour, 1000 units took %v", burst, took)
			}
		})
	}
}

func TestCallersShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := &Limiter{}, time.Now()
		p.SetRate(100)
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() { timeToPass(t, p, 100, 100, 100, 0) })
		}
		wg.Wait()
		if time.Since(began).Round(time.Millisecond) != 12*time.Second {
			t.Errorf("1200 units took %v", time.Since(began))
		}
	})
}

func TestSetRateAppliesToWaitingCaller(t *testing.T) {
	for _, c := range []struct{ from, to float64 }{{0, 1e6}, {1, 1e6}, {0, math.MaxInt64}} {
		synctest.Test(t, func(t *testing.T) {
			p := &Limiter{}
			p.SetRate(c.from)
			time.AfterFunc(time.Hour, func() { p.SetRate(c.to) })
			if took := timeToPass(t, p, 1e6, 0); took < time.Hour || took > time.Hour+2*time.Second {
				t.Errorf("%+v: took %v", c, took)
			}
		})
	}
}

func TestRateOfZeroWaitsUntilTheContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Limiter{Burst: time.Second}
		p.SetRate(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := p.Wait(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	})
}

func TestDelaysBelowSlackAccumulate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Limiter{Slack: 10 * time.Millisecond}
		p.SetRate(1000)
		if first, then := timeToPass(t, p, 4, 4, 4), timeToPass(t, p, 4); first != 0 || then != 12*time.Millisecond {
			t.Errorf("slept %v, then %v", first, then)
		}
	})
}

func TestTakeGoesIntoDebt(t *testing.T) {
	p, now := &Limiter{}, time.Now()
	if p.IsLimited() || p.Take(1<<40, now) != 0 {
		t.Error("the zero value limits")
	}
	p.SetRate(1000)
	for i, c := range []struct {
		n           int64
		after, want time.Duration
	}{
		{3000, 0, MaxDelay},
		{0, 2500 * time.Millisecond, 500 * time.Millisecond},
		{0, time.Second, 500 * time.Millisecond}, // an older reading of the clock
		{0, 3 * time.Second, 0},
	} {
		if got := p.Take(c.n, now.Add(c.after)); got != c.want {
			t.Errorf("step %d: pause %v, want %v", i, got, c.want)
		}
	}
}
