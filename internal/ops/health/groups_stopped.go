package health

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file diagnoses groups whose consumers have stopped, and the records that they have missed.

// stopped reports a group whose consumers have stopped while records still arrive.
func (t topicProgress) stopped() (s Diagnosis, ok bool) {
	a := t.activity
	// Consumers that commit without joining the group may simply be between two commits.
	gone := a.Joined || a.UsedByConsumer() && t.now.UnixMilli()-a.LastMs >= lag.StallThresholdMs(a.Habit)
	arrived := t.ArrivalMs >= a.LastMs && t.now.Sub(t.waitingSince) >= time.Minute
	if t.members > 0 || !t.stalled && (t.replaced || !gone || !arrived) {
		return s, false
	}
	s = t.unconsumedDiagnosis()
	s.findingID, s.Severity = groupStoppedID, warningIf(t.stalled)
	s.Advice = "start the group's consumers, and check their logs; " +
		humanize.Command("`kctl group describe %s` shows the backlog", groupArgument(t.group))
	last := clockTime(time.UnixMilli(a.LastMs), t.now)
	switch {
	case !arrived || t.waitingSince.UnixMilli() < a.BackMs:
		s.Text += fmt.Sprintf(" Its consumers were last active at %s, and records have been waiting since %s.",
			last, clockTime(t.waitingSince, t.now))
	case a.Joined:
		s.Text += fmt.Sprintf(" Its last member left at %s, and new records have arrived since then.", last)
	default:
		s.Text += fmt.Sprintf(" It last committed offsets at %s, and new records have arrived since then.", last)
	}
	if a.PauseMs > 0 {
		s.Text += fmt.Sprintf(" Its longest previous period of inactivity was %s.",
			roundedDuration(float64(a.PauseMs)/1000))
	}
	return s, true
}

// dormant returns the only diagnosis of a dormant group. It never becomes a finding.
func dormant(p kctlmsg.GroupProgress) Diagnosis {
	var unread int64
	for _, t := range p.Topics {
		unread += t.Lag
	}
	s := Diagnosis{
		Reason: ReasonNoMembers, Severity: Info,
		Text: "The group is dormant: it raises no alerts, and keeps its offsets while they are within the log.",
	}
	if unread > 0 {
		s.Text += " It has " + humanize.Count(unread, "record") + " left to consume."
	}
	return s
}

// expiring reports committed offsets that will expire while records are still unconsumed. That is a
// warning for a long-running service or a periodic job, unless the job is expected to run again
// before the expiry.
func (t topicProgress) expiring() []Diagnosis {
	if t.ExpiresAtMs == 0 {
		return nil
	}
	left, when := time.UnixMilli(t.ExpiresAtMs).Sub(t.now).Seconds(), "at any moment"
	if left >= 1 {
		when = "in " + roundedDuration(left)
	}
	s := Diagnosis{
		Reason: ReasonOffsetsExpiring, Severity: Info, weight: -left, findingID: offsetsExpiringID,
		Text: fmt.Sprintf("The group's committed offsets%s will expire %s, with %s not yet consumed. Its consumers "+
			"will then start at the position set by auto.offset.reset.",
			t.topicPhrase("in"), when, humanize.Count(t.Lag-t.Uncommitted, "record")),
		Advice: "start the group's consumers, or commit the offsets again to restart the offsets.retention.minutes " +
			"period: " + humanize.Command("`kctl group reset %s --to current --yes`", groupArgument(t.group)),
	}
	returnMs := t.activity.LastMs + t.activity.PauseMs
	mayBeLate := t.now.UnixMilli() < returnMs+t.activity.PauseMs && left > lossHorizon.Seconds()
	returnsInTime := (t.now.UnixMilli() < returnMs || mayBeLate) && returnMs < t.ExpiresAtMs
	if t.activity.IsEstablishedGroup() && !t.replaced && !returnsInTime {
		s.Severity = Warning
	}
	return []Diagnosis{s}
}

// missed reports deleted records that the group has skipped.
func (t topicProgress) missed() []Diagnosis {
	records := max(t.Missed.Records, t.Queue.Deleted)
	if records == 0 {
		return nil
	}
	lost := humanize.Count(records, "record") + t.topicPhrase("from")
	text := fmt.Sprintf("The group has lost %s, deleted before being consumed; it skipped the deleted offsets at %s.",
		lost, clockTime(time.UnixMilli(t.Missed.LastMs), t.now))
	if t.Queue.Deleted > 0 {
		text = fmt.Sprintf("The group has lost up to %s, deleted before being processed. This count is exact "+
			"unless the topic used transactions or compaction.", lost)
	}
	return []Diagnosis{{
		Reason: ReasonRecordsLost, Severity: Warning, weight: float64(records), findingID: groupLostID, Text: text,
		Advice: "increase the topic's retention, unless the topic was trimmed intentionally. If you need the lost " +
			"records, check whether a backup still has them. " +
			humanize.Command("Then run `kctl group dismiss-loss %s --yes` to clear this finding", groupArgument(t.group)),
	}}
}
