package iopolicy

import (
	"cmp"
	"slices"
	"time"
)

const (
	// MinStepBytes and MaxStepBytes bound the bytes of one step. Steps are multiples of
	// MinStepBytes.
	MinStepBytes = 128 << 10
	MaxStepBytes = 8 << 20

	firstWindow = 1 << 20
	// delayBudget is the latency that background steps may add to another request, beyond what is
	// needed to keep the disk busy.
	delayBudget = 5 * time.Millisecond
	// A probe leaves the disk partly idle, so probes are at least probeTargets times the target
	// duration and probeSteps steps apart.
	probeTargets, probeSteps = 40, 4
	// A step that finishes faster than this did not reach the disk, because the kernel had already
	// done its I/O.
	shortestStep = 20 * time.Microsecond
)

// window is the number of bytes that a disk can have in flight while still responding quickly. It
// grows while steps take less than a target duration, and shrinks while they take longer.
//
// A fixed target would starve syncs on a high-latency disk, or on one that another program keeps
// busy, because every step is slow there, however small. The target therefore includes twice the
// disk's latency. That latency is measured by a probe: a step of MinStepBytes bytes that runs
// alone.
type window struct {
	bytes, maxBytes int64
	probes          [4]time.Duration // the newest first
	probedAt        time.Time
	untilProbe      int
}

// target returns the target duration of a step. It uses the fastest recent probe, because any
// single probe may have waited for a processor.
func (w *window) target() time.Duration { return 2*slices.Min(w.probes[:]) + delayBudget }

// isLowLatency reports whether the disk responds so quickly that it hardly idles between two steps.
// One large step then uses less processor time than two small concurrent ones.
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

// observe adjusts the window to the duration of a step that began with inFlight bytes in flight,
// including its own.
func (w *window) observe(inFlight int64, took time.Duration) {
	w.untilProbe = max(0, w.untilProbe-1)
	if took < shortestStep || inFlight < w.bytes/4 { // this step reveals nothing about a full window
		return
	}
	fitting := int64(float64(inFlight) * float64(w.target()) / float64(took))
	w.bytes += (min(fitting, 2*w.bytes) - w.bytes) / 4
	w.bytes = min(max(w.bytes, 2*MinStepBytes), w.maxBytes)
}
