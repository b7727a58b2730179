package mirror

// Records keep their offsets, so a group's offset is copied as it is. The question is only when.
//
// An offset that a mirror has written follows the source, also backwards. An offset that a client
// of this cluster has committed belongs to a reader that has moved here already. It gives way only
// to a source that has moved since, or that is ahead. The shell writes nothing at all while the
// group has members here, or once the topic's copy has ended.

// Position is where a group goes on in one partition.
type Position struct {
	Offset      int64
	LeaderEpoch int32 // of the record before the offset; -1: not known
	Metadata    string
}

// SourceOffset is a group's position at the source.
type SourceOffset struct {
	Position
	// Changed says that the position has moved since the coordinator last decided on it.
	Changed bool
}

// Next returns the state after another read.
func (s SourceOffset) Next(read Position) SourceOffset {
	return SourceOffset{Position: read, Changed: s.Changed || read != s.Position}
}

// LocalOffset is a group's position in this cluster.
type LocalOffset struct {
	Position
	Exists bool
	Copied bool // a mirror wrote it. Share groups do not record that
	Aging  bool // half of its retention has passed
}

// OffsetRange is the local partition that an offset points into.
type OffsetRange struct {
	Start, HighWatermark int64
	LeaderEpoch          int32
}

// MayWrite reports whether DecideOffset can say yes. It spares the question to the partition's
// leader.
func MayWrite(source SourceOffset, local LocalOffset) bool {
	switch {
	case !local.Exists:
		return true
	case local.Copied:
		return local.Position != source.Position || local.Aging
	}
	return source.Offset > local.Offset || source.Changed && source.Position != local.Position
}

// LeftBehind reports whether a group would skip or repeat records if the source's offset were never
// copied. A group that has committed here has chosen its own position.
func LeftBehind(source SourceOffset, local LocalOffset) bool {
	return !local.Exists || local.Copied && local.Offset != source.Offset
}

// DecideOffset returns the position to commit, if any.
func DecideOffset(source SourceOffset, local LocalOffset, log OffsetRange) (_ Position, write bool) {
	p := log.fit(source.Position)
	switch {
	case !MayWrite(source, local):
		return p, false
	case !local.Exists, local.Copied && local.Aging:
		return p, true
	case local.Copied, source.Changed:
		return p, p != local.Position
	}
	return p, p.Offset > local.Offset
}

// fit caps an offset until its records have arrived, since a reader beyond the end would be reset.
// It drops an epoch that the log cannot confirm: a client would wait for a leader of that epoch, or
// report a truncation.
func (l OffsetRange) fit(p Position) Position {
	if p.Offset > l.HighWatermark || p.Offset <= l.Start || p.LeaderEpoch > l.LeaderEpoch {
		p.LeaderEpoch = -1
	}
	p.Offset = min(p.Offset, l.HighWatermark)
	return p
}
