package group

import "slices"

// DropOffsets removes offsets that a mirror's source has removed, and the group together with its
// last offset. No client sends it. The sender decides on what it has seen a moment before, so an
// offset stays if it has changed since or is about to, and a group with members refuses the
// request. The answer is a *DeleteResponse.
type DropOffsets struct {
	Offsets []CommittedOffset
	// Deleted says that the offsets are those of a deleted topic. The group may then have members, and
	// it stays.
	Deleted bool
}

func (*DropOffsets) isRequest() {}

func (g *Group) dropOffsets(s *step, r *DropOffsets) error {
	if g.MemberCount() > 0 && !r.Deleted {
		return ErrNonEmpty
	}
	inFlight := g.writes.partitionsInFlight()
	unchanged := slices.DeleteFunc(slices.Clone(r.Offsets), func(o CommittedOffset) bool {
		now, stored := g.Offset(o.Topic, o.Partition)
		return !stored || now != o.Offset || inFlight[o.TopicPartition] || g.Unstable(o.Topic, o.Partition)
	})
	if len(unchanged) == 0 {
		s.respond(s.ticket, &DeleteResponse{})
		return nil
	}
	f := &pendingWrite{held: []Reply{{Ticket: s.ticket, Response: &DeleteResponse{}}}}
	for _, o := range unchanged {
		f.offsets = append(f.offsets, o.TopicPartition)
	}
	if r.Deleted {
		g.write(s, f, g.tombstones(f.offsets)...)
	} else {
		g.removeOffsets(s, f)
	}
	return nil
}
