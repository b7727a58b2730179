package health

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file has the diagnoses that apply only to share groups.

// maxResets is the maximum number of partitions for which one diagnosis prints a reset command.
const maxResets = 6

// discardedRecords reports records that were recently discarded without being written to a
// dead-letter topic. That is a warning even for a group without members, because those records may
// have crashed the consumers.
func discardedRecords(p kctlmsg.GroupProgress) []Diagnosis {
	var records, lastMs int64
	var topic string
	var resets []string
	for _, t := range p.Topics {
		for _, partition := range slices.Sorted(maps.Keys(t.Queue.Dropped)) {
			s := t.Queue.Dropped[partition]
			records, lastMs, topic = records+s.Records, max(lastMs, s.LastMs), t.Topic
			resets = append(resets, humanize.Command("`kctl share-group reset %s --topic %s:%d --to %d --yes`",
				groupArgument(p.Group), humanize.ShellQuote(t.Topic), partition, s.From))
		}
	}
	if records == 0 {
		return nil
	}
	again := "run " + listText(resets[:min(len(resets), maxResets)])
	if more := len(resets) - maxResets; more > 0 {
		again += ". After that, this message will show the commands for " + humanize.Count(more, "more partition")
	}
	if p.Members > 0 {
		again = "stop the group's consumers, then " + again
	}
	return []Diagnosis{{
		Reason: ReasonRecordsDiscarded, Severity: Warning, Topic: topic, findingID: recordsDiscardedID,
		Text: fmt.Sprintf("The group discarded %s without saving a copy in a dead-letter topic, most recently at %s.",
			humanize.Count(records, "record"),
			clockTime(time.UnixMilli(lastMs), time.UnixMilli(p.AtMs))),
		Advice: "to prevent further losses, configure a retry backoff and a working dead-letter topic for the group " +
			"(docs/groups.md). You can redeliver the discarded records that are still in the log, but all later " +
			"records are then redelivered too. To do so, " + again,
	}}
}

func deferredRecords(p kctlmsg.GroupProgress) []Diagnosis {
	var paused, delayed, kept int64
	for _, t := range p.Topics {
		paused, delayed, kept = paused+t.Queue.Paused, delayed+t.Queue.Delayed, kept+t.Queue.Kept
	}
	var parts []string
	if paused > 0 {
		parts = append(parts, humanize.Count(paused, "record")+" waiting for a retry")
	}
	if delayed > 0 {
		parts = append(parts, humanize.Count(delayed, "record")+" waiting for the delivery delay to end")
	}
	if kept > 0 {
		parts = append(parts, humanize.Count(kept, "record")+" waiting to be written to the dead-letter topic")
	}
	if len(parts) == 0 {
		return nil
	}
	if p.Members == 0 {
		parts = []string{listText(parts) + ", but it has no members"}
	}
	return []Diagnosis{{Reason: ReasonRecordsDeferred, Text: "The group has " + listText(parts) + "."}}
}

// inFlightLimitReached reports partitions that deliver no new records because of the limit on
// in-flight records. It ignores the case in which busy members reach the limit only briefly.
func (t topicProgress) inFlightLimitReached() []Diagnosis {
	if t.Queue.Full == 0 || t.Queue.Paused == 0 && (!t.isBehind() || t.Read > 0) {
		return nil
	}
	s := Diagnosis{
		Reason: ReasonInFlightLimit, Severity: Info, weight: float64(t.Lag),
		Text: fmt.Sprintf("The group is receiving no new records from %s%s, because the limit on in-flight records "+
			"has been reached.",
			humanize.Count(t.Queue.Full, "partition"), t.topicPhrase("of")),
		Advice: "delivery resumes when in-flight records are acknowledged or discarded; check the consumers' logs",
	}
	if t.Queue.Paused > 0 && t.timeLag() >= time.Minute {
		s.Severity = Warning
	}
	return []Diagnosis{s}
}

func (t topicProgress) delayExceedsRetention() []Diagnosis {
	q := t.Queue
	if q.WaitsMs == 0 {
		return nil
	}
	return []Diagnosis{{
		Reason: ReasonLossImminent, Severity: Warning,
		Text: fmt.Sprintf("Retention can delete records before they are processed: retries and delays can take up to "+
			"%s, but %s retains records for only %s.",
			roundedDuration(float64(q.WaitsMs)/1000), t.Topic, roundedDuration(float64(q.RetentionMs)/1000)),
		Advice: "shorten the retry backoff or the delivery delay. Alternatively, if there is enough disk space, " +
			"increase the retention: " +
			humanize.Command("`kctl config set topic %s retention.ms=%d`", t.Topic, q.WaitsMs+2*lossHorizon.Milliseconds()),
	}}
}

func (t topicProgress) compacted() []Diagnosis {
	if !t.Queue.Compacted {
		return nil
	}
	return []Diagnosis{{
		Reason: ReasonCompacted, Severity: Warning,
		Text: fmt.Sprintf("The group can lose records without notice: %s is compacted, so an unprocessed record is "+
			"deleted when a later record has the same key.",
			t.Topic),
		Advice: "use a topic with cleanup.policy=delete for share groups",
	}}
}

func locksOf(p kctlmsg.GroupProgress) (all kctlmsg.AcquisitionLockStats) {
	for _, t := range p.Topics {
		all.Add(t.Queue.Locks)
	}
	return all
}

// locksExpire reports expired record locks. A single expiry, as when a member's machine has failed,
// is not a warning.
func locksExpire(p kctlmsg.GroupProgress, l kctlmsg.AcquisitionLockStats) []Diagnosis {
	if l.Expired == 0 || p.Members == 0 {
		return nil
	}
	s := Diagnosis{
		Reason: ReasonLocksExpiring, Severity: Info,
		Text: fmt.Sprintf("Records are being redelivered: %s expired recently, because consumers did not acknowledge "+
			"the records within %s.",
			humanize.Count(l.Expired, "record lock"), roundedDuration(float64(l.DurationMs)/1000)),
		Advice: "make the consumers fetch fewer records at a time: lower max.poll.records and, in Java, set " +
			"share.acquire.mode=record_limit. Alternatively, make the consumers renew their locks, or increase " +
			"share.record.lock.duration.ms",
	}
	if l.Again {
		s.Severity = Warning
	}
	return []Diagnosis{s}
}

func longProcessing(p kctlmsg.GroupProgress, l kctlmsg.AcquisitionLockStats) []Diagnosis {
	if l.Renewed == 0 {
		return nil
	}
	others := -l.Renewed
	for _, t := range p.Topics {
		others += t.Lag
	}
	s := Diagnosis{Reason: ReasonLongProcessing, Text: fmt.Sprintf("The group is processing %s (longest time so far: %s)",
		humanize.Count(l.Renewed, "long-running record"), roundedDuration(float64(l.RunningMs)/1000))}
	if others > 0 {
		s.Text += ", and has " + humanize.Count(others, "more record") + " to consume"
	}
	s.Text += "."
	if l.RunningMs >= kctlmsg.LongProcessingMs {
		s.Severity, s.Advice = Info, "if processing should not take that long, restart the consumer that keeps "+
			"renewing the record lock"
	}
	return []Diagnosis{s}
}

// waitsForLongJobs reports whether rates would mislead, because jobs take longer than a measurement.
func (t topicProgress) waitsForLongJobs() bool {
	return t.Lag <= t.Queue.Locks.Renewed ||
		t.membersBusy && t.Read <= int64(t.members) && t.TimeLagMs < kctlmsg.LongProcessingMs
}
