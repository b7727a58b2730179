package group

import (
	"errors"

	"github.com/karstlog/karst/group/lag"
	"github.com/karstlog/karst/protocol/private"
)

// While a committed offset lies below the log start, anybody can see that the group has lost
// records. The next commit destroys that evidence. So this commit stores the loss with the new
// offset, and later ones carry it on until a user dismisses it.

// missedAfter returns the loss to store with a new offset.
//
// That the old offset lies below the log start is not enough: a running consumer may have read the
// records just before they were deleted, and a tool may skip them on purpose. So the loss is what
// the leader has refused on the way. A leader that is new or silent has no such count. Then all up
// to the log start is lost, if there was a refusal, or if the group has been without members since
// its last commit.
func (g *Group) missedAfter(o *CommitOffset, nowMs int64) (missed private.Missed) {
	old, ok := g.Offset(o.Topic, o.Partition)
	if !ok || o.Copied || !old.TopicID.IsZero() && old.TopicID != o.TopicID {
		return missed
	}
	missed.Add(old.Missed, g.active.DismissedMs)
	lost := o.Refused
	if lost == 0 && o.Offset >= o.LogStart && (o.RefusedBelow > old.Offset || g.ReturnedSince(&old)) {
		lost = lag.At(old.Offset, o.LogStart, o.Offset).Lost()
	}
	if lost > 0 {
		missed.Records += lost
		missed.LastMs = max(nowMs, missed.LastMs+1, g.active.DismissedMs+1)
	}
	return missed
}

// HasMissed reports whether a loss was stored with one of the offsets, and is not dismissed.
func (g *Group) HasMissed() bool { return g.commit.missedMs > g.active.DismissedMs }

// ReturnedSince reports whether the group has members, all of whom came after a commit.
func (g *Group) ReturnedSince(o *Offset) bool {
	return g.active.present && o.CommitTime <= g.active.joinedMs
}

// DismissLosses ends the telling of the losses that were noticed up to a time. The group may have
// members. The answer is nil.
type DismissLosses struct{ ThroughMs int64 }

func (*DismissLosses) isRequest() {}

// ErrDismissalPending asks to repeat a DismissLosses, which the group's next commit will store.
var ErrDismissalPending = errors.New("an offset commit for the group is in progress; try again")

// activitySaver is a Membership that can write the record with its Activity again.
type activitySaver interface{ SaveActivity(*Step) }

func (g *Group) dismissLosses(s *step, r *DismissLosses) error {
	if !g.exists() {
		return ErrNotFound
	}
	g.active.DismissedMs = max(g.active.DismissedMs, r.ThroughMs)
	if m, ok := g.kind.members.(activitySaver); ok {
		g.kind.runStep(s, func(s *Step) error {
			m.SaveActivity(s)
			s.Answer(nil)
			return nil
		})
		return nil
	}
	if g.logged.DismissedMs >= r.ThroughMs || g.commit.count == 0 {
		s.answer(s.ticket, nil)
		return nil
	}
	inFlight := g.writes.partitionsInFlight()
	for _, o := range g.Offsets() {
		if inFlight[o.TopicPartition] || g.Unstable(o.Topic, o.Partition) { // it would undo that commit
			continue
		}
		g.writeOffsets(s, []CommittedOffset{o})
		return nil
	}
	return ErrDismissalPending
}
