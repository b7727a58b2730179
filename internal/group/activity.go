package group

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A group without members may be a failed service, a periodic job between two runs, or a finished
// experiment. The group's kctlmsg.Activity distinguishes these cases. The activity has no record of
// its own. It is a tagged field of records that are written anyway: the first offset of each
// commit, the metadata record of a classic group that has become empty, and the assignment epoch
// record of the other group types. The last value in the log wins.

// TagActivity is the number of the tagged field that holds the activity. Kafka skips this field.
const TagActivity = 102

// One run of a periodic job is shorter than longestJob, and shorter than maxRunToIdleRatio times
// the job's idle period.
const longestJob, maxRunToIdleRatio = 12 * time.Hour, 4

// activityTracker keeps an Activity up to date.
type activityTracker struct {
	kctlmsg.Activity
	hasMembers bool  // the group had members at the last observe
	joinedMs   int64 // when the group last went from empty to having a member
	lastIdleMs int64 // the length of the last idle period
}

// observe notes whether the group has members.
func (a *activityTracker) observe(nowMs int64, members bool) {
	if members && !a.hasMembers {
		a.resume(nowMs)
		a.Joined, a.joinedMs = true, nowMs
	} else if members {
		a.extend(nowMs)
	}
	a.hasMembers = members
}

// commit notes a commit in a group without members.
func (a *activityTracker) commit(nowMs int64) {
	if a.Joined || a.LastMs == 0 || nowMs-a.LastMs > kctlmsg.ActiveAfterCommitMs {
		a.resume(nowMs)
	} else {
		a.extend(nowMs)
	}
	a.Joined = false
}

// noteProgress records a commit that changes an offset. The commit delay that it ends is at most
// the time since the previous such commit.
func (a *activityTracker) noteProgress(nowMs int64) {
	a.Habit.WaitMs = max(a.Habit.WaitMs, min(a.Habit.OpenMs, nowMs-a.MovedMs))
	a.MovedMs = nowMs
}

func (a *activityTracker) extend(nowMs int64) {
	a.RanMs, a.LastMs = max(0, a.RanMs+nowMs-a.LastMs), nowMs
	if a.RanMs >= min(maxRunToIdleRatio*a.PauseMs, longestJob.Milliseconds()) {
		a.PauseMs = 0
	}
}

// resume ends an idle period, and subtracts its length from the time that the consumers have run.
// As a result, a service still counts as a service after a deployment, while the short runs of a
// periodic job never add up.
func (a *activityTracker) resume(nowMs int64) {
	if idle := nowMs - a.LastMs; a.LastMs != 0 && idle > 0 {
		a.OnceLong = a.HasRunLong()
		a.RanMs = min(a.RanMs, 2*longestJob.Milliseconds()) - idle
		regular := max(idle, a.lastIdleMs) < 2*min(idle, a.lastIdleMs) && a.LastMs-a.BackMs < maxRunToIdleRatio*idle
		if a.RanMs < 0 || regular {
			a.RanMs, a.PauseMs = 0, max(a.PauseMs, idle)
		}
		a.lastIdleMs, a.Returns = idle, min(a.Returns+1, kctlmsg.MinRestartsOfRegularGroup)
	}
	a.FirstMs, a.BackMs, a.LastMs = cmp.Or(a.FirstMs, nowMs), nowMs, nowMs
}

// noteSessionTimeout records that a member disappeared without leaving the group. If the group had
// been making progress for a minute, this counts as a failure and not as the end of an experiment,
// however new the group is.
func (a *activityTracker) noteSessionTimeout() {
	a.OnceLong = a.OnceLong || a.MovedMs-a.BackMs >= time.Minute.Milliseconds()
}

// toStore returns the Activity to store in a record, or the zero value while it covers only a
// single instant.
func (a *activityTracker) toStore() kctlmsg.Activity {
	if a.FirstMs == a.LastMs && a.DismissedMs == 0 {
		return kctlmsg.Activity{}
	}
	return a.Activity
}

// replay updates the Activity from a committed record.
func (a *activityTracker) replay(r Record) {
	var stored kctlmsg.Activity
	switch r := r.(type) {
	case *OffsetRecord:
		stored = r.Activity
		if r.Offset != nil && r.Offset.Mirrored {
			*a = activityTracker{}
		}
	case *MetadataRecord:
		if m := r.Metadata; m != nil && m.StateTime >= 0 {
			a.observe(m.StateTime, len(m.Members) > 0)
			stored = m.Activity
		}
	case *MembershipRecord:
		if recordTypes[r.Type].rank == rankAssignmentEpoch && r.Value != nil {
			stored = activityOfAssignment(r.Value)
		}
	}
	if stored != (kctlmsg.Activity{}) {
		a.Activity = stored
	}
}

// updateActivity brings the Activity up to date. It runs before and after every operation that can
// change the members.
func (g *Group) updateActivity(now ClockReading) { g.activity.observe(now.Wall, g.MemberCount() > 0) }

// Activity returns a summary of when the group's consumers have been running.
func (g *Group) Activity() kctlmsg.Activity { return g.activity.Activity }

// SetTypicalCommitDelay replaces the group's typical commit delay, which is stored with the group's
// next record. The group cannot compute it, because that requires measuring the lag in the
// partitions' logs.
func (g *Group) SetTypicalCommitDelay(h kctlmsg.TypicalCommitDelay) { g.activity.Habit = h }

// changesOffset reports whether a commit changes the group's offset.
func (g *Group) changesOffset(o OffsetToCommit) bool {
	old, ok := g.Offset(o.Topic, o.Partition)
	return !ok || old.Offset != o.Offset
}

// LastUsedMs returns when the group last had a member or a commit, including commits by a tool or a
// mirror.
func (g *Group) LastUsedMs() int64 { return max(g.activity.LastMs, g.committed.lastMs) }

// EncodedActivity returns the tagged field that a Membership stores with its assignment epoch,
// under TagActivity.
func (s *MembershipStep) EncodedActivity() codec.Writer {
	g := s.runner.g
	g.updateActivity(s.Now)
	if a := g.activity.toStore(); a != (kctlmsg.Activity{}) {
		return appendActivity(nil, a)
	}
	return nil
}

// NoteSessionTimeout records in the group's Activity that a member's session has expired.
func (s *MembershipStep) NoteSessionTimeout() { s.runner.g.activity.noteSessionTimeout() }

const activitySize = 8*8 + 3

const flagJoined, flagOnceLong = 1, 2

func appendActivity(w codec.Writer, a kctlmsg.Activity) codec.Writer {
	var flags int8
	if a.Joined {
		flags |= flagJoined
	}
	if a.OnceLong {
		flags |= flagOnceLong
	}
	w = w.Int64(a.FirstMs).Int64(a.LastMs).Int64(a.RanMs).Int64(a.PauseMs).Int64(a.DismissedMs).Int8(flags)
	// The field ends here in records written by release 0.6.0.
	return w.Int8(a.Returns).Int64(a.BackMs).Int64(a.MovedMs).Int64(a.Habit.WaitMs).Int8(a.Habit.Rounds)
}

func decodeActivity(data []byte) kctlmsg.Activity {
	r := codec.NewTaggedFieldReader(data)
	a := kctlmsg.Activity{
		FirstMs: r.Int64(), LastMs: r.Int64(), RanMs: r.Int64(), PauseMs: r.Int64(), DismissedMs: r.Int64(),
	}
	flags := r.Int8()
	a.Joined, a.OnceLong = flags&flagJoined != 0, flags&flagOnceLong != 0
	if len(r.Rest) > 0 {
		a.Returns, a.BackMs, a.MovedMs = r.Int8(), r.Int64(), r.Int64()
		a.Habit = kctlmsg.TypicalCommitDelay{WaitMs: r.Int64(), Rounds: r.Int8()}
	}
	return a
}

// activityOfAssignment reads the Activity from an assignment epoch record. If the record has none,
// its timestamp shows one instant at which the group had a member.
func activityOfAssignment(value []byte) (a kctlmsg.Activity) {
	const tagTime = 0
	v := codec.NewValueReader(value)
	v.Int32()
	v.TaggedFields(func(tag uint64, data []byte) {
		switch tag {
		case tagTime:
			atMs := codec.NewTaggedFieldReader(data).Int64()
			a = kctlmsg.Activity{FirstMs: atMs, LastMs: atMs, Joined: true}
		case TagActivity:
			a = decodeActivity(data)
		}
	})
	return a
}
