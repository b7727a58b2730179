package soak

import (
	"sync"
	"testing"
	"time"

	"github.com/prometheus/procfs"
)

// starvationMeter measures how long the machine keeps the test itself from running. The brokers
// share that machine, so they were delayed too, and their slowness is then not a violation.
type starvationMeter struct {
	mu     sync.Mutex
	delays []schedulingDelay
}

type schedulingDelay struct {
	ended  time.Time
	length time.Duration
}

func watchSchedulingDelay(t *testing.T) *starvationMeter {
	const sampleInterval, usual = 50 * time.Millisecond, 20 * time.Millisecond
	last := time.Now()
	return sampleLostTime(t, sampleInterval, func() time.Duration {
		late := time.Since(last) - sampleInterval
		last = time.Now()
		if late <= usual {
			return 0
		}
		return late
	})
}

// watchStealTime measures the CPU time that a hypervisor gives to other machines. Those slices are
// too short for watchSchedulingDelay to notice, so they only slow the brokers' work down.
func watchStealTime(t *testing.T) *starvationMeter {
	system, err := procfs.NewDefaultFS()
	if err != nil { // only Linux reports it
		return &starvationMeter{}
	}
	total := func() time.Duration { // what the average core has lost
		stat, err := system.Stat()
		if err != nil {
			t.Error(err)
		}
		return time.Duration(stat.CPUTotal.Steal*float64(time.Second)) / time.Duration(max(1, len(stat.CPU)))
	}
	last := total()
	return sampleLostTime(t, time.Second, func() time.Duration {
		before := last
		last = total()
		return last - before
	})
}

// sampleLostTime periodically records how much time was lost since the last sample.
func sampleLostTime(t *testing.T, sampleInterval time.Duration, lost func() time.Duration) *starvationMeter {
	h := &starvationMeter{}
	var watching sync.WaitGroup
	watching.Go(func() {
		for sleep(t.Context(), sampleInterval) {
			if d := lost(); d > 0 {
				h.mu.Lock()
				h.delays = append(h.delays, schedulingDelay{time.Now(), d})
				h.mu.Unlock()
			}
		}
	})
	t.Cleanup(watching.Wait)
	return h
}

func (h *starvationMeter) lost(since time.Time) (sum time.Duration) {
	time.Sleep(time.Millisecond) // a delay that has just ended may not be recorded yet
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range h.delays {
		if w.ended.After(since) {
			sum += w.length
		}
	}
	return sum.Round(time.Millisecond)
}

// starved reports whether the test has lost over a fifth of the time since then.
func (h *starvationMeter) starved(since time.Time) bool { return h.lost(since) > time.Since(since)/5 }

func TestStarvationIsRelativeToThePeriod(t *testing.T) {
	now := time.Now()
	h := starvationMeter{delays: []schedulingDelay{{now.Add(-time.Hour), time.Minute}, {now, 20 * time.Second}}}
	if !h.starved(now.Add(-time.Minute)) || h.starved(now.Add(-10*time.Minute)) {
		t.Error("20 s are starvation within a minute, and only there")
	}
}
