package group

// writesInFlight tracks the writes that are decided but not yet committed.
type writesInFlight struct {
	last     WriteID
	open     map[WriteID]*pendingWrite // nil while no write is in flight
	deleting WriteID                   // the write with the group's tombstone, if any
}

// partitionsInFlight returns the partitions with an offset in flight.
func (w *writesInFlight) partitionsInFlight() map[TopicPartition]bool {
	tps := map[TopicPartition]bool{}
	for _, f := range w.open {
		for _, tp := range f.offsets {
			tps[tp] = true
		}
	}
	return tps
}

// removesOffsets reports whether the tombstone of an offset or of the group is in flight.
func (w *writesInFlight) removesOffsets() bool {
	for _, f := range w.open {
		if len(f.offsets) > 0 && f.records[len(f.records)-1].Tombstone() {
			return true
		}
	}
	return w.deleting != 0
}

// pendingWrite tracks the records of one decision until they are committed.
type pendingWrite struct {
	held           []Reply          // replies to send when the records are committed
	assign         bool             // the records hold the leader's assignments
	delete         bool             // the records include the group's tombstone
	offsets        []TopicPartition // the partitions whose offsets the records change
	records        []Record
	fromMembership bool  // the records describe a change that a Membership has already made
	failed         error // set when the write has timed out
	txn            bool  // the write is transactional: its offsets are pending until the marker
}

// write adds records to the step's Decision. A decision has at most one write.
func (g *Group) write(s *step, f *pendingWrite, rs ...Record) {
	if s.out.Write != 0 {
		panic("group: a second write in one decision")
	}
	g.noteTopics(rs)
	w := &g.writes
	f.records = rs
	w.last++
	if w.open == nil {
		w.open = map[WriteID]*pendingWrite{}
	}
	w.open[w.last] = f
	if f.delete {
		w.deleting = w.last
	}
	s.out.Write, s.out.Records = w.last, rs
}

// addToWrite writes offsets, in the same batch as the step's other records if it has any.
func (g *Group) addToWrite(s *step, more *pendingWrite, rs []Record) {
	f := g.writes.open[s.out.Write]
	if f == nil {
		g.write(s, more, rs...)
		return
	}
	g.noteTopics(rs)
	f.held, f.offsets = append(f.held, more.held...), append(f.offsets, more.offsets...)
	f.records = append(f.records, rs...)
	s.out.Records = f.records
}

// writeOffsets stores offsets that no client has committed. The step's call gets a nil response.
func (g *Group) writeOffsets(s *step, offsets []CommittedOffset) {
	f := &pendingWrite{}
	if s.ticket != 0 {
		f.held = []Reply{{Ticket: s.ticket}}
	}
	var rs []Record
	for _, o := range offsets {
		f.offsets = append(f.offsets, o.TopicPartition)
		rs = append(rs, &OffsetRecord{Group: g.id, Topic: o.Topic, Partition: o.Partition, Offset: &o.Offset})
	}
	rs[0].(*OffsetRecord).Activity = g.activity.toStore()
	g.addToWrite(s, f, rs)
}

// IsWriteInFlight reports whether the group still waits for write w. See OnWriteRejected.
func (g *Group) IsWriteInFlight(w WriteID) bool { return g.writes.open[w] != nil }

// endWrite removes a write from those in flight, and returns it.
func (g *Group) endWrite(id WriteID) *pendingWrite {
	f := g.writes.end(id)
	if f != nil && f.txn {
		g.txnOffsets.countUnstable(f.offsets, -1)
	}
	return f
}

// end removes a write from those in flight, and returns it.
func (w *writesInFlight) end(id WriteID) *pendingWrite {
	f := w.open[id]
	if f == nil {
		return nil
	}
	delete(w.open, id)
	if len(w.open) == 0 {
		w.open = nil
	}
	if w.deleting == id {
		w.deleting = 0
	}
	return f
}

// completeWrite completes the work that waited for the records to be committed.
func (g *Group) completeWrite(s *step, id WriteID, f *pendingWrite) {
	c := &g.classic
	if f.fromMembership {
		g.runner.latest.shareIfEqual(&g.stored.records)
	}
	if f.assign && c.round.assign == id {
		g.becomeStable(s)
	}
	if f.delete && c.state == Empty && !g.stored.exists {
		// The next request finds a new group.
		c.generation, c.protocolType, c.since = 0, "", -1
		g.reset = resetState{}
	}
}

// failWrite fails the calls that wait for a write. If the write held assignments, the group
// rebalances again.
func (g *Group) failWrite(s *step, id WriteID, f *pendingWrite, err error) {
	for _, r := range f.held {
		s.reject(r.Ticket, err)
	}
	f.held, f.failed = nil, err
	if f.fromMembership {
		g.runner.dropped++
	}
	if f.assign && g.classic.round.assign == id {
		g.failParkedSyncs(s, err)
		g.rebalance(s, rebalanceCause{kind: CauseWriteFailed, member: g.classic.leader})
	}
}
