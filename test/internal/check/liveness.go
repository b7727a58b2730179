package check

import (
	"cmp"
	"slices"
	"time"
)

// FaultPeriod is the period of an injected fault.
type FaultPeriod struct {
	What     string
	From, To time.Duration
}

// LivenessOptions define the progress that is required.
type LivenessOptions struct {
	Faults     []FaultPeriod // no progress is required during a fault
	Grace      time.Duration // from the end of the last fault to a successful write
	MaxLatency time.Duration // the limit for any request; 0 disables the check
}

// Liveness checks progress: writes succeed again in time after a fault, and no request hangs. Only
// partitions that a producer wrote to can be reported as stuck.
func Liveness(h History, o LivenessOptions) []Anomaly {
	var r report
	for _, w := range h.Writes {
		if took := w.Complete - w.Invoke; o.MaxLatency > 0 && took > o.MaxLatency {
			r.add(AnomalyStuck, w.Partition, "value %d of producer %d was answered after %s", w.Value, w.Process, took)
		}
	}
	for _, g := range AvailabilityGaps(h) {
		if n := longestFaultFree(g, o.Faults); n > o.Grace {
			r.add(AnomalyStuck, g.Partition, "no write succeeded from %s to %s, %s of it without a fault", g.From, g.To, n)
		}
	}
	return r
}

// AvailabilityGap is a period in which writes to a partition were attempted and none succeeded.
type AvailabilityGap struct {
	Partition Partition
	From, To  time.Duration
}

// Len returns the duration of the gap.
func (g AvailabilityGap) Len() time.Duration { return g.To - g.From }

// AvailabilityGaps lists the periods between successful writes, ordered by partition and time. A
// gap begins with a successful write or with the first attempt after it, whichever is later. The
// last gap ends with the history.
func AvailabilityGaps(h History) []AvailabilityGap {
	byPartition := map[Partition][]Write{}
	for _, w := range h.Writes {
		byPartition[w.Partition] = append(byPartition[w.Partition], w)
	}
	var out []AvailabilityGap
	for _, p := range partitionsOf(byPartition) {
		ws := byPartition[p]
		slices.SortStableFunc(ws, func(a, b Write) int { return cmp.Compare(a.Invoke, b.Invoke) })
		var done []time.Duration
		for _, w := range ws {
			if w.Outcome == OutcomeOK {
				done = append(done, w.Complete)
			}
		}
		slices.Sort(done)
		prev := time.Duration(0)
		for _, at := range append(done, h.End) {
			if from, ok := firstAttempt(ws, prev, at); ok && from < at {
				out = append(out, AvailabilityGap{p, from, at})
			}
			prev = at
		}
	}
	return out
}

// firstAttempt is when, in [from, to), a write was in progress for the first time.
func firstAttempt(ws []Write, from, to time.Duration) (time.Duration, bool) {
	i, _ := slices.BinarySearchFunc(ws, from, func(w Write, at time.Duration) int { return cmp.Compare(w.Invoke, at) })
	if i > 0 && slices.ContainsFunc(ws[max(0, i-64):i], func(w Write) bool {
		return w.Complete > from || w.Outcome == OutcomeUnknown && w.Complete == 0
	}) {
		return from, true
	}
	if i < len(ws) && ws[i].Invoke < to {
		return ws[i].Invoke, true
	}
	return 0, false
}

// longestFaultFree is the longest part of a gap in which there was no fault.
func longestFaultFree(g AvailabilityGap, faults []FaultPeriod) time.Duration {
	fs := slices.SortedFunc(slices.Values(faults), func(a, b FaultPeriod) int { return cmp.Compare(a.From, b.From) })
	longest, at := time.Duration(0), g.From
	for _, f := range fs {
		if f.To <= at || f.From >= g.To {
			continue
		}
		longest = max(longest, f.From-at)
		at = max(at, f.To)
	}
	return max(longest, g.To-at)
}
