package group

import (
	"errors"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// While a committed offset is below the log start offset, it is evident that the group has lost
// records. The next commit destroys that evidence. So that commit stores the loss with the new
// offset, and later commits carry it forward until a user dismisses it.
//
// The loss is a tagged field, which the record of an offset with its own retention time
// (OffsetCommit versions 2 to 4) cannot hold. Such a loss is no longer reported after the group
// moves to another coordinator.

// lostRecordsAfter returns the loss to store with a new offset.
//
// An old offset below the log start offset is not sufficient evidence: a running consumer may have
// read the records just before they were deleted, and a tool may skip them on purpose. So the loss
// is the number of offsets that the leader saw consumers skip after OFFSET_OUT_OF_RANGE. A leader
// that is new or does not respond provides no such count. In that case everything up to the log
// start offset counts as lost, provided that a fetch was out of range or that the group has been
// without members since its last commit.
func (g *Group) lostRecordsAfter(o *OffsetToCommit, nowMs int64) (lost kctlmsg.MissedRecords) {
	old, ok := g.Offset(o.Topic, o.Partition)
	if !ok || o.Mirrored || !old.TopicID.IsZero() && old.TopicID != o.TopicID {
		return lost
	}
	lost.Add(old.Lost, g.activity.DismissedMs)
	skipped := o.Skipped
	if skipped == 0 && o.Offset >= o.LogStart && (o.OutOfRangeBelow > old.Offset || g.AllMembersJoinedAfterCommit(&old)) {
		skipped = lag.NewPosition(old.Offset, o.LogStart, o.Offset).MissedCount()
	}
	if skipped > 0 {
		lost.Records += skipped
		lost.LastMs = max(nowMs, lost.LastMs+1, g.activity.DismissedMs+1)
	}
	return lost
}

// HasMissedRecords reports whether one of the offsets was stored with a loss that has not been
// dismissed.
func (g *Group) HasMissedRecords() bool { return g.committed.lastLossMs > g.activity.DismissedMs }

// AllMembersJoinedAfterCommit reports whether the group has members, all of which joined after the
// offset was committed.
func (g *Group) AllMembersJoinedAfterCommit(o *Offset) bool {
	return g.activity.hasMembers && o.CommitTime <= g.activity.joinedMs
}

// DismissLossesRequest is a request to stop reporting the losses that were detected up to a time.
// The group may have members. The response is nil.
type DismissLossesRequest struct{ ThroughMs int64 }

func (*DismissLossesRequest) isRequest() {}

// ErrDismissBlockedByCommit asks the caller to retry a DismissLossesRequest. The group's
// next commit will store the dismissal.
var ErrDismissBlockedByCommit = errors.New("an offset commit for the group is in progress; try again")

// activitySaver is a Membership that can write the record with its Activity again.
type activitySaver interface{ SaveActivity(*MembershipStep) }

func (g *Group) dismissLosses(s *step, r *DismissLossesRequest) error {
	if !g.exists() {
		return ErrNotFound
	}
	g.activity.DismissedMs = max(g.activity.DismissedMs, r.ThroughMs)
	if m, ok := g.runner.members.(activitySaver); ok {
		g.runner.runStep(s, func(s *MembershipStep) error {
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
		if inFlight[o.TopicPartition] || g.HasPendingTxnOffset(o.Topic, o.Partition) { // the write would overwrite that commit
			continue
		}
		g.writeOffsets(s, []CommittedOffset{o})
		return nil
	}
	return ErrDismissBlockedByCommit
}
