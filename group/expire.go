package group

// Expire removes expired offsets, and the group together with its last offset. The expiry time depends on the group
// (KIP-211):
//   - a group that had members: offsets.retention.minutes after the last of them left. While it is rebalancing nothing
//     expires; while it is Stable, the offsets of topics that no consumer of it subscribes to, counted from the commit;
//   - a group that never had members: counted from the commit;
//   - an offset with a retention of its own: at its time, under the same conditions.
//
// Offsets with a write in flight or a pending transactional commit do not expire.
func (g *Group) Expire(now Now) Decision {
	s := &step{now: now}
	if !g.exists() || g.writes.deleting != 0 || g.kind.typ == Share {
		return s.out
	}
	var tps []TopicPartition
	inFlight := g.writes.partitionsInFlight()
	for _, o := range g.Offsets() {
		if !inFlight[o.TopicPartition] && g.expired(&o, now) {
			tps = append(tps, o.TopicPartition)
		}
	}
	g.removeOffsets(s, &pendingWrite{offsets: tps})
	return s.out
}

// removeOffsets writes the tombstones of the stored offsets in f, and of the group if nothing else
// is left of it.
func (g *Group) removeOffsets(s *step, f *pendingWrite) {
	if g.State() == Empty && len(g.class.reserved) == 0 && len(f.offsets) == g.commit.count && len(g.writes.open) == 0 {
		g.writeTombstones(s, f)
	} else if len(f.offsets) > 0 {
		g.write(s, f, g.tombstones(f.offsets)...)
	}
}

// expired reports whether an offset's retention has passed.
func (g *Group) expired(o *CommittedOffset, now Now) bool {
	since, ok := g.unusedSince(o)
	if !ok || g.Unstable(o.Topic, o.Partition) || g.Subscribed(o.Topic) {
		return false
	}
	if o.ExpireTime >= 0 {
		return now.Wall >= o.ExpireTime
	}
	return now.Wall-since >= g.conf.Retention.Milliseconds()
}

// unusedSince returns the time from which an offset's retention counts. It returns false while the
// offset cannot expire.
func (g *Group) unusedSince(o *CommittedOffset) (int64, bool) {
	c := &g.class
	switch m := g.kind.members; {
	case m != nil && m.Len() > 0:
		return o.CommitTime, true
	case m != nil:
		return max(m.EmptySince(), o.CommitTime), true
	case c.state == Stable && c.protocolType == consumerType:
		return o.CommitTime, true
	case c.state != Empty:
		return 0, false
	case c.protocolType == "" || c.since < 0:
		return o.CommitTime, true
	}
	// A tool may have committed after the last member left. Kafka ignores that, and so drops
	// offsets that were just reset.
	return max(c.since, o.CommitTime), true
}
