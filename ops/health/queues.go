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
			"again, and with them all later ones: " + again,
	}}
}

func waiting(p private.GroupProgress) []Sentence {
	var paused, delayed int64
	for _, t := range p.Topics {
		paused, delayed = paused+t.Queue.Paused, delayed+t.Queue.Delayed
	}
	var parts []string
	if paused > 0 {
		parts = append(parts, humanize.Count(paused, "record")+" waiting for a retry")
	}
	if delayed > 0 {
		parts = append(parts, humanize.Count(delayed, "record")+" waiting for the delivery delay")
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
	if t.Queue.Paused > 0 && t.timeLag() >= troubleFrom {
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
