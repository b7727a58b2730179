package clusterview

import (
	"cmp"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// pendingOffset is a committed offset that is followed by records which the group could consume
// now.
type pendingOffset struct {
	offset  int64
	sinceMs int64 // when the offset was first seen pending
	ageMs   int64 // the partition's time lag
	held    bool  // blocked by an open transaction
}

// stallDetector tracks the pending offsets of a group in one topic from one measurement to the
// next, to detect that the group has stalled.
type stallDetector struct {
	of        map[int32]pendingOffset // by partition
	stalledMs int64                   // when the group was first found stalled; 0 if not stalled
}

// backdatePending estimates how long the offsets have already been pending, so that a new
// coordinator does not restart the time at zero. It backdates each only as far as both the stored
// activity and the record timestamps support.
func (o *observation) backdatePending(p *kctlmsg.GroupProgress) {
	unchangedMs := p.AtMs - cmp.Or(p.Activity.MovedMs, p.Activity.LastMs)
	for partition, w := range o.waiting {
		w.sinceMs -= max(0, min(w.ageMs, unchangedMs))
		o.waiting[partition] = w
	}
}

// observe fills in Waiting and Stuck for the topic and for its positions.
func (ws *stallDetector) observe(p *kctlmsg.GroupProgress, o *observation) {
	for _, partition := range slices.Sorted(maps.Keys(o.waiting)) {
		w := o.waiting[partition]
		if before, ok := ws.of[partition]; ok && before.offset == w.offset {
			w.sinceMs = min(w.sinceMs, before.sinceMs)
		}
		o.waiting[partition] = w
		one := kctlmsg.LongestStalledPartition{Partition: partition, Offset: w.offset, SinceMs: w.sinceMs}
		addWaitingPartition(&o.Waiting, one)
		o.positions[partition].Waiting = true
		if o.Subscribed && !w.held && p.AtMs-max(w.sinceMs, p.Activity.BackMs) >= lag.LateCommitThresholdMs(p.Activity.Habit) {
			addWaitingPartition(&o.Stuck, one)
			o.positions[partition].Stuck = true
		}
	}
	if o.Unmeasured > 0 && ws.of != nil { // a leader that does not respond clears no pending offset
		maps.Copy(ws.of, o.waiting)
	} else {
		ws.of = o.waiting
	}
}

// updateStalled fills in Stalled. A stall ends only when none of the offsets that were pending at
// its start is still pending, whatever the members do meanwhile.
func (ws *stallDetector) updateStalled(p *kctlmsg.GroupProgress, o *observation) {
	o.Stalled = o.Waiting.Partitions > 0 && o.Waiting.SinceMs <= ws.stalledMs
	switch {
	case o.Stalled:
	case lag.IsStalled(p, &o.TopicProgress):
		o.Stalled, ws.stalledMs = true, p.AtMs
	case o.Unmeasured == 0:
		ws.stalledMs = 0
	}
}

// addWaitingPartition counts a partition in all, and keeps the details of the partition that has
// been waiting the longest.
func addWaitingPartition(all *kctlmsg.LongestStalledPartition, one kctlmsg.LongestStalledPartition) {
	one.Partitions = all.Partitions + 1
	if all.Partitions == 0 || one.SinceMs < all.SinceMs {
		*all = one
	}
	all.Partitions = one.Partitions
}
