package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// The sentences that only share groups have.

// maxResets is the most partitions for which one advice has a command.
const maxResets = 6

// gaveUp tells of the records that were lately given up without a dead letter. That is a warning
// even for a group without members, whom the records may have crashed.
func gaveUp(p private.GroupProgress) []Sentence {
	var records, lastMs int64
	var topic string
	var resets []string
	for _, t := range p.Topics {
		for _, partition := range slices.Sorted(maps.Keys(t.Queue.Dropped)) {
			s := t.Queue.Dropped[partition]
			records, lastMs, topic = records+s.Records, max(lastMs, s.LastMs), t.Topic
			resets = append(resets, humanize.Command("`kctl share-group reset %s --topic %s:%d --to %d --yes`",
				groupArgument(p.Group), humanize.ShellWord(t.Topic), partition, s.From))
		}
	}
	if records == 0 {
		return nil
	}
	if more := len(resets) - maxResets; more > 0 {
		resets = append(resets[:maxResets], "and look again for "+humanize.Count(more, "more partition"))
	}
	again := strings.Join(resets, ", ")
	if p.Members > 0 {
		again = "stop its members, then " + again
	}
	return []Sentence{{
		Reason: GaveUp, Severity: Warning, Topic: topic, check: givenUpID,
		Text: fmt.Sprintf("Has given up %s without a dead letter, the last at %s.", humanize.Count(records, "record"),
			clockTime(time.UnixMilli(lastMs), time.UnixMilli(p.AtMs))),
		Advice: "give the group pauses and a usable dead-letter topic (docs/groups.md); to deliver these records " +
			"again if the log still has them, and with them all later ones: " + again,
	}}
}

func waiting(p private.GroupProgress) []Sentence {
	var paused, delayed, kept int64
	for _, t := range p.Topics {
		paused, delayed, kept = paused+t.Queue.Paused, delayed+t.Queue.Delayed, kept+t.Queue.Kept
	}
	var parts []string
	if paused > 0 {
		parts = append(parts, humanize.Count(paused, "record")+" waiting for a retry")
	}
	if delayed > 0 {
		parts = append(parts, humanize.Count(delayed, "record")+" waiting for the delivery delay")
	}
	if kept > 0 {
		parts = append(parts, humanize.Count(kept, "record")+" waiting for the dead-letter topic")
	}
	if len(parts) == 0 {
		return nil
	}
	if p.Members == 0 {
		parts = append(parts, "no members")
	}
	return []Sentence{{Reason: Waiting, Text: "Has " + strings.Join(parts, ", and ") + "."}}
}

// windowFull leaves out a window that busy members fill for a moment.
func (t topicProgress) windowFull() []Sentence {
	if t.Queue.Full == 0 || t.Queue.Paused == 0 && (!t.isBehind() || t.Read > 0) {
		return nil
	}
	s := Sentence{
		Reason: WindowFull, Severity: Info, weight: float64(t.Lag),
		Text: fmt.Sprintf("Gets no new records from %s%s, whose window is full.",
			humanize.Count(t.Queue.Full, "partition"), t.topicPhrase("of")),
		Advice: "delivery goes on when records are accepted or given up; read the logs of its members",
	}
	if t.Queue.Paused > 0 && t.timeLag() >= time.Minute {
		s.Severity = Warning
	}
	return []Sentence{s}
}

func (t topicProgress) waitsTooLong() []Sentence {
	q := t.Queue
	if q.WaitsMs == 0 {
		return nil
	}
	return []Sentence{{
		Reason: WillLose, Severity: Warning,
		Text: fmt.Sprintf("Can lose records to retention: they wait for up to %s, but %s keeps them for %s.",
			roundedDuration(float64(q.WaitsMs)/1000), t.Topic, roundedDuration(float64(q.RetentionMs)/1000)),
		Advice: "shorten the waits or, if the disks have room, raise the limit: " +
			humanize.Command("`kctl config set topic %s retention.ms=%d`", t.Topic, q.WaitsMs+2*lossHorizon.Milliseconds()),
	}}
}

func (t topicProgress) compacted() []Sentence {
	if !t.Queue.Compacted {
		return nil
	}
	return []Sentence{{
		Reason: Compacted, Severity: Warning,
		Text: fmt.Sprintf("Can lose records uncounted: %s is compacted, so a record goes when a later one has its key.",
			t.Topic),
		Advice: "keep jobs in a topic with cleanup.policy=delete",
	}}
}

func locksOf(p private.GroupProgress) (all private.Locks) {
	for _, t := range p.Topics {
		all.Add(t.Queue.Locks)
	}
	return all
}

// locksExpire is no warning for a single expiry, as when the machine of a member has failed.
func locksExpire(p private.GroupProgress, l private.Locks) []Sentence {
	if l.Expired == 0 || p.Members == 0 {
		return nil
	}
	s := Sentence{
		Reason: LocksExpire, Severity: Info,
		Text: fmt.Sprintf("Repeats work: %s expired lately, because members did not acknowledge within %s.",
			humanize.Count(l.Expired, "lock"), roundedDuration(float64(l.DurationMs)/1000)),
		Advice: "let the members take fewer records at once (max.poll.records, and in Java " +
			"share.acquire.mode=record_limit) or renew their locks, or raise share.record.lock.duration.ms",
	}
	if l.Again {
		s.Severity = Warning
	}
	return []Sentence{s}
}

func working(p private.GroupProgress, l private.Locks) []Sentence {
	if l.Renewed == 0 {
		return nil
	}
	others := -l.Renewed
	for _, t := range p.Topics {
		others += t.Lag
	}
	s := Sentence{Reason: Working, Text: fmt.Sprintf("Works on %s, for up to %s so far",
		humanize.Count(l.Renewed, "long job"), roundedDuration(float64(l.RunningMs)/1000))}
	if others > 0 {
		s.Text += ", and has " + humanize.Count(others, "more record") + " to read"
	}
	s.Text += "."
	if l.RunningMs >= private.LongJobMs {
		s.Severity, s.Advice = Info, "if no job takes that long, restart the member that keeps renewing its lock"
	}
	return []Sentence{s}
}

// waitsForLongJobs reports whether rates would mislead, because jobs take longer than a measurement.
func (t topicProgress) waitsForLongJobs() bool {
	return t.Lag <= t.Queue.Locks.Renewed ||
		t.occupied && t.Read <= int64(t.members) && t.TimeLagMs < private.LongJobMs
}
