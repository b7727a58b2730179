package life

import (
	"sync"
	"testing"
	"time"

	"github.com/prometheus/procfs"
)

// hunger measures how long the machine keeps the test itself waiting. The brokers share that
// machine, so they have then waited as well, and their slowness is no fault of theirs.
type hunger struct {
	mu    sync.Mutex
	waits []wait
}

type wait struct {
	ended  time.Time
	length time.Duration
}

func watchHunger(t *testing.T) *hunger {
	const nap, usual = 50 * time.Millisecond, 20 * time.Millisecond
	last := time.Now()
	return noteLosses(t, nap, func() time.Duration {
		late := time.Since(last) - nap
		last = time.Now()
		if late <= usual {
			return 0
		}
		return late
	})
}

// watchTheft measures the time that a hypervisor gives to other machines. It takes that in slices
// too short for watchHunger, so it only slows the brokers' work down.
func watchTheft(t *testing.T) *hunger {
	system, err := procfs.NewDefaultFS()
	if err != nil { // other systems than Linux do not tell
		return &hunger{}
	}
	total := func() time.Duration { // what the average core has lost
		stat, err := system.Stat()
		if err != nil {
			t.Error(err)
		}
		return time.Duration(stat.CPUTotal.Steal*float64(time.Second)) / time.Duration(max(1, len(stat.CPU)))
	}
	last := total()
	return noteLosses(t, time.Second, func() time.Duration {
		before := last
		last = total()
		return last - before
	})
}

// noteLosses notes after each nap how much time was lost since the last one.
func noteLosses(t *testing.T, nap time.Duration, lost func() time.Duration) *hunger {
	h := &hunger{}
	var watching sync.WaitGroup
	watching.Go(func() {
		for sleep(t.Context(), nap) {
			if d := lost(); d > 0 {
				h.mu.Lock()
				h.waits = append(h.waits, wait{time.Now(), d})
				h.mu.Unlock()
			}
		}
	})
	t.Cleanup(watching.Wait)
	return h
}

func (h *hunger) lost(since time.Time) (sum time.Duration) {
	time.Sleep(time.Millisecond) // a wait that has just ended may not be noted yet
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range h.waits {
		if w.ended.After(since) {
			sum += w.length
		}
	}
	return sum.Round(time.Millisecond)
}

// starved reports whether the test has lost over a fifth of the time since then.
func (h *hunger) starved(since time.Time) bool { return h.lost(since) > time.Since(since)/5 }

func TestStarvationIsAShareOfTheTime(t *testing.T) {
	now := time.Now()
	h := hunger{waits: []wait{{now.Add(-time.Hour), time.Minute}, {now, 20 * time.Second}}}
	if !h.starved(now.Add(-time.Minute)) || h.starved(now.Add(-10*time.Minute)) {
		t.Error("20 s are starvation within a minute, and only there")
	}
}
