package commitlog

// A copied batch that lies far above the log's end gets a segment of its own; see rollLocked. If a
// crash or a truncation takes the batch, that segment must go too. Otherwise the log would end at
// the segment's base, after a gap. Only a batch brings a follower across a gap, so under such a
// leader no follower could catch up, and with too few in-sync replicas it could not be written to.
//
// A log that Kafka has compacted can end in a gap for good, and its end must not fall. So only a
// segment above the offsets that the log is known to have reached is removed.

// endsInGap reports whether segment i, which has just been recovered, is such a segment. r.tail is
// the end of the one before it.
func (r *recovery) endsInGap(i int) bool {
	s := r.segs[i]
	reached, _ := r.recordedEnd()
	return r.o.GapsTracked && i == len(r.segs)-1 && s.size.Load() == 0 && s.base > max(r.tail.next, reached)
}

// dropEmptySegment removes the last segment, after its snapshot, which alone would suggest a loss.
func (r *recovery) dropEmptySegment(i int) (err error) {
	if r.snapshots, err = r.dir.dropSnapshots(r.snapshots, r.tail.next); err != nil {
		return err
	}
	return r.dropSegments(i)
}

// beforeGap moves a truncation that would leave such a segment to the end of the one before it.
func (t *truncator) beforeGap(c truncationPoint) (truncationPoint, error) {
	if c.size > 0 || c.index == 0 || c.to == c.end || c.end <= t.hw.Load() {
		return c, nil
	}
	s := t.segments.all()[c.index-1]
	before := truncationPoint{to: c.to, index: c.index - 1, size: s.size.Load()}
	var err error
	if before.end, err = s.endBefore(before.size, c.end); err != nil || before.end == c.end {
		return c, err
	}
	return t.beforeGap(before)
}
