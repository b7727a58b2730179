package health

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// The sentences about consumers that have gone, and about what they have missed.

// deploymentTime is how long a group may be without members, while records wait, without a warning.
const deploymentTime = 3 * time.Minute

// stopped tells of consumers that have gone while records still arrive. That is a warning if they
// had run for long, unless they have come back from such a pause before, or go on under a new id.
func (t topicProgress) stopped() (s Sentence, ok bool) {
	a := t.activity
	last := time.UnixMilli(a.LastMs)
	away := t.now.Sub(last)
	waited := min(away, time.Duration(max(t.TimeLagMs, t.UnreadMs))*time.Millisecond)
	quiet, what := troubleFrom, "Its last member left"
	if !a.Joined {
		quiet, what = private.CommitGapMs*time.Millisecond, "It last committed"
	}
	// A single commit without a member is that of a tool.
	if t.members > 0 || t.replaced || !a.Joined && a.RanMs == 0 ||
		t.Lag == t.Uncommitted || t.ArrivalMs < a.LastMs || waited < quiet {
		return s, false
	}
	s = t.unreadTopicSentence()
	s.check = groupStoppedID
	s.Text += fmt.Sprintf(" %s at %s, and records have arrived since.", what, clockTime(last, t.now))
	s.Advice = "start its consumers, and read their logs; if the group is no longer needed: " +
		humanize.Command("`kctl group delete %s --yes`", groupArgument(t.group))
	// The producers of a test may end a little after its consumers.
	grows := t.ArrivalMs-a.LastMs >= troubleFrom.Milliseconds()
	// A short return that has left most of the pause's records unread was no run of a job.
	looked := a.RanMs < troubleFrom.Milliseconds() && t.TimeLagMs > away.Milliseconds()+a.PauseMs/2
	if away.Milliseconds() <= 2*a.PauseMs && !looked {
		s.Text += fmt.Sprintf(" It has paused for %s before.", roundedDuration(float64(a.PauseMs)/1000))
	} else if a.RanLong() && grows && waited >= deploymentTime {
		s.Severity = Warning
	}
	return s, true
}

// crashLoopPause outlasts the five minutes for which Kubernetes delays a crashing container.
const crashLoopPause = 6 * time.Minute

// keepsCrashing tells of a service whose consumers keep coming back, and leave again without having
// read the records that waited for them. It is never away for long, and never there long enough to
// count as stuck.
func (t topicProgress) keepsCrashing() (s Sentence, ok bool) {
	a := t.activity
	away := t.now.Sub(time.UnixMilli(a.LastMs))
	returns := a.Joined && max(away, time.Duration(a.PauseMs)*time.Millisecond) < crashLoopPause
	if t.members > 0 || t.replaced || !returns || !a.Established() ||
		t.Read > 0 || t.Arrived == 0 || t.timeLag() < away+deploymentTime {
		return s, false
	}
	s = t.unreadTopicSentence()
	s.check, s.Severity, s.Advice = groupStoppedID, Warning, "read the logs of its consumers"
	s.Text += fmt.Sprintf(" Its consumers have left without reading a record that has waited for %s.",
		roundedDuration(t.timeLag().Seconds()))
	return s, true
}

// expiring foretells the expiry of offsets with unread records behind them. That is a warning for a
// service or a periodic job, unless the job's usual pause ends before.
func (t topicProgress) expiring() []Sentence {
	if t.ExpiresAtMs == 0 {
		return nil
	}
	left, when := time.UnixMilli(t.ExpiresAtMs).Sub(t.now).Seconds(), "at any moment"
	if left >= 1 {
		when = "in " + roundedDuration(left)
	}
	s := Sentence{
		Reason: WillExpire, Severity: Info, weight: -left, check: expiringID,
		Text: fmt.Sprintf("Its offsets%s expire %s, with %s unread. Its consumers then start where auto.offset.reset says.",
			t.topicPhrase("in"), when, humanize.Count(t.Lag-t.Uncommitted, "record")),
		Advice: "start its consumers, or keep the offsets for another offsets.retention.minutes: " +
			humanize.Command("`kctl group reset %s --to current --yes`", groupArgument(t.group)),
	}
	returnMs := t.activity.LastMs + t.activity.PauseMs
	returnsInTime := t.now.UnixMilli() < returnMs && returnMs < t.ExpiresAtMs
	if t.activity.Established() && !t.replaced && !returnsInTime {
		s.Severity = Warning
	}
	return []Sentence{s}
}

// missed tells of deleted records that the group has gone past.
func (t topicProgress) missed() []Sentence {
	records := max(t.Missed.Records, t.Queue.Deleted)
	if records == 0 {
		return nil
	}
	lost := humanize.Count(records, "record") + t.topicPhrase("of")
	text := fmt.Sprintf("Has lost %s, which were deleted before it read them; it went on at %s.",
		lost, clockTime(time.UnixMilli(t.Missed.LastMs), t.now))
	if t.Queue.Deleted > 0 {
		text = fmt.Sprintf("Has lost %s at most, deleted while unfinished. "+
			"The count is exact unless the topic had transactions or compaction.", lost)
	}
	return []Sentence{{
		Reason: Lost, Severity: Warning, weight: float64(records), check: groupLostID, Text: text,
		Advice: "unless the topic was trimmed on purpose, raise its retention; a backup may still have the records. " +
			humanize.Command("Then `kctl group dismiss-loss %s --yes` ends this", groupArgument(t.group)),
	}}
}
