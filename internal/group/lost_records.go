package group

import (
	"errors"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// While a committed offset lies below the log start, anybody can see that the group has lost
// records. The next commit destroys that evidence. So this commit stores the loss with the new
// offset, and later ones carry it on until a user dismisses it.

// lostRecordsAfter returns the loss to store with a new offset.
//
// That the old offset lies below the log start is not enough: a running consumer may have read the
// records just before they were deleted, and a tool may skip them on purpose. So the loss is what
// the leader has refused on the way. A leader that is new or silent has no such count. Then all up
// to the log start is lost, if there was a refusal, or if the group has been without members since
// its last commit.
func (g *Group) lostRecordsAfter(o *CommitOffset, nowMs int64) (lost kctlmsg.MissedRecords) {
	old, ok := g.Offset(o.Topic, o.Partition)
	if !ok || o.Mirrored || !old.TopicID.IsZero() && old.TopicID != o.TopicID {
		return lost
	}
	lost.Add(old.Lost, g.activity.DismissedMs)
	skipped := o.Skipped
	if skipped == 0 && o.Offset >= o.LogStart && (o.OutOfRangeBelow > old.Offset || g.MembersJoinedAfter(&old)) {
		skipped = lag.At(old.Offset, o.LogStart, o.Offset).Lost()
	}
	if skipped > 0 {
		lost.Records += skipped
		lost.LastMs = max(nowMs, lost.LastMs+1, g.activity.DismissedMs+1)
	}
	return lost
}

// HasLostRecords reports whether a loss was stored with one of the offsets, and is not dismissed.
func (g *Group) HasLostRecords() bool { return g.committed.lastLossMs > g.activity.DismissedMs }

// MembersJoinedAfter reports whether the group has members, all of whom came after a commit.
func (g *Group) MembersJoinedAfter(o *Offset) bool {
	return g.activity.hasMembers && o.CommitTime <= g.activity.joinedMs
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
	g.activity.DismissedMs = max(g.activity.DismissedMs, r.ThroughMs)
	if m, ok := g.runner.members.(activitySaver); ok {
		g.runner.runStep(s, func(s *Step) error {
			m.SaveActivity(s)
			s.Respond(nil)
			return nil
		})
		return nil
	}
	if g.loggedActivity.DismissedMs >= r.ThroughMs || g.committed.count == 0 {
		s.respond(s.ticket, nil)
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
