package group

import "slices"

// DropOffsetsRequest is an internal request that removes offsets which a mirror's source has
// removed. The group is deleted together with its last offset. The sender's view may be slightly
// out of date, so an offset is kept if it has changed since or is about to change, and a group with
// members rejects the request. The response is a *DeleteResponse.
type DropOffsetsRequest struct {
	Offsets []CommittedOffset
	// Deleted indicates that the offsets belong to a deleted topic. The group may then have
	// members, and is not deleted.
	Deleted bool
}

func (*DropOffsetsRequest) isRequest() {}

func (g *Group) dropOffsets(s *step, r *DropOffsetsRequest) error {
	if g.MemberCount() > 0 && !r.Deleted {
		return ErrNonEmpty
	}
	inFlight := g.writes.partitionsInFlight()
	unchanged := slices.DeleteFunc(slices.Clone(r.Offsets), func(o CommittedOffset) bool {
		now, stored := g.Offset(o.Topic, o.Partition)
		return !stored || now != o.Offset || inFlight[o.TopicPartition] || g.HasPendingTxnOffset(o.Topic, o.Partition)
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
