package iopolicy

import (
	"cmp"
	"slices"
	"time"
)

const (
	// MinStep and MaxStep bound the bytes of one step. Steps are multiples of MinStep.
	MinStep = 128 << 10
	MaxStep = 8 << 20

	firstWindow = 1 << 20
	// delayBudget is the time that background steps may add to another request, beyond what it takes
	// to keep the disk busy.
	delayBudget = 5 * time.Millisecond
	// A probe lets the disk idle, so the next comes after probeTargets times the target time, and
	// after at least probeSteps.
	probeTargets, probeSteps = 40, 4
	// A step that ends sooner than this has not reached the disk: the kernel had done its work before.
	shortestStep = 20 * time.Microsecond
)

// window is how many bytes a disk can have in flight and still answer soon. It grows while steps
// take less than a target time, and shrinks while they take more.
//
// A fixed target would starve the syncs on a disk that is far away, or that another program keeps
// busy: every step is slow there, however small. So the target includes twice the disk's latency,
// which is the time of a probe: a step of MinStep bytes that runs alone.
type window struct {
	bytes, maxBytes int64
	probes          [4]time.Duration // the newest first
	probedAt        time.Time
	untilProbe      int
}

// target goes by the fastest recent probe, because any one may have waited for a processor.
func (w *window) target() time.Duration { return 2*slices.Min(w.probes[:]) + delayBudget }

// isLowLatency reports whether the disk answers so soon that it hardly idles between two steps. One large
// step then takes less processor time than two small ones side by side.
func (w *window) isLowLatency() bool {
	latency := slices.Min(w.probes[:])
	return latency > 0 && 8*latency <= w.target()
}

func (w *window) probeDue(now time.Time) bool {
	return w.untilProbe <= 0 && now.Sub(w.probedAt) >= probeTargets*w.target()
}

func (w *window) recordProbe(took time.Duration, now time.Time) {
	w.probedAt, w.untilProbe = now, probeSteps
	if took < shortestStep {
		return
	}
	for i := len(w.probes) - 1; i > 0; i-- {
		w.probes[i] = cmp.Or(w.probes[i-1], took)
	}
	w.probes[0] = took
}

// observe takes the time of a step that began with the given bytes in flight, its own included.
func (w *window) observe(inFlight int64, took time.Duration) {
	w.untilProbe = max(0, w.untilProbe-1)
	if took < shortestStep || inFlight < w.bytes/4 { // it says nothing about a full window
		return
	}
	fitting := int64(float64(inFlight) * float64(w.target()) / float64(took))
	w.bytes += (min(fitting, 2*w.bytes) - w.bytes) / 4
	w.bytes = min(max(w.bytes, 2*MinStep), w.maxBytes)
}
