package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// visibleProgress returns a group's progress without the topics and transactions that the user
// may not describe. It is the input of health.DiagnoseGroup.
func (v *request) visibleProgress(g clusterview.Group) kctlmsg.GroupProgress {
	seesTxn := func(id string) bool { return v.may(acl.Describe, acl.TransactionalID, id) }
	return health.RedactGroupProgress(g.Progress, v.seesTopic, seesTxn)
}

func sentenceTone(s health.Diagnosis) page.Tone {
	switch {
	case s.Reason == health.ReasonRecordsLost || s.Reason == health.ReasonRecordsDiscarded:
		return page.ToneBad
	case s.Severity == "":
		return page.ToneGood
	}
	return tones[s.Severity]
}

func setProgressHeadline(v *request, why []health.Diagnosis) {
	var lines []string
	for _, s := range why {
		lines = append(lines, s.Text)
		if s.Advice != "" {
			lines = append(lines, "Recommendation: "+s.Advice+".")
		}
	}
	v.SetHeadline(sentenceTone(why[0]), lines[0], lines[1:]...)
}

func rateTiles(v *request, p kctlmsg.GroupProgress) {
	var read, arrive, left any = clusterview.UnknownCount, clusterview.UnknownCount, clusterview.UnknownCount
	if rates, ok := health.GroupRatesOf(p); ok {
		read = page.DisplayValue{As: health.FormatRate(rates.ConsumeRate), Export: rates.ConsumeRate}
		arrive = page.DisplayValue{As: health.FormatRate(rates.ProduceRate), Export: rates.ProduceRate}
		left = page.Millis(rates.TimeToCatchUp.Milliseconds())
		if rates.TimeToCatchUp == 0 {
			left = page.DisplayValue{As: "keeping up", Export: 0}
		} else if rates.TimeToCatchUp < 0 {
			left = page.DisplayValue{As: "never"}
		}
		if rates.ConsumeRate > 0 && !hasConsumers(p) { // a reset moves the offsets too
			read, left = clusterview.UnknownCount, clusterview.UnknownCount
		}
	}
	v.AddTileWithTitle("Reads", "Consume rate", read)
	v.AddTileWithTitle("Arriving", "Produce rate", arrive)
	v.AddTile("Catches up in", left)
}

// hasConsumers reports whether a group has members, or consumers with manual partition assignment.
// Those differ from a tool that resets offsets only in that they keep committing.
func hasConsumers(p kctlmsg.GroupProgress) bool {
	a := p.Activity
	return p.Members > 0 || !a.Joined && a.LastMs-a.BackMs > kctlmsg.ActiveAfterCommitMs
}

// shareGroupTiles adds the tiles for a share group's pending and discarded records, and for its
// dead-letter topic.
func shareGroupTiles(v *request, g clusterview.Group, p kctlmsg.GroupProgress) {
	var waiting, discarded lag.Aggregate
	unmeasured, atMost := 0, false
	for _, t := range g.Topics {
		unmeasured += len(t.Positions)
	}
	for _, t := range p.Topics {
		waiting.Add(t.Queue.Paused + t.Queue.Delayed + t.Queue.Kept)
		discarded.Add(t.Queue.GivenUp)
		atMost = atMost || t.Queue.AtMost
		unmeasured -= t.Queue.Measured
	}
	if unmeasured > 0 {
		waiting.Add(lag.Unknown)
		discarded.Add(lag.Unknown)
	}
	v.AddTile("Waiting", clusterview.Count(waiting.Sum()))
	n := discarded.Sum()
	count := page.ValueWithHint{Value: clusterview.Count(n)}
	if atMost {
		count.Value = page.DisplayValue{As: "at most " + humanize.Number(n), Export: n}
	}
	topic, known := deadLetterTopic(v, g.ID)
	if n > 0 {
		count.Hint = discardedRecordsHint(p, topic, known)
	}
	v.AddTile("Given up", count)
	switch {
	case !known:
		v.AddTile("Dead-letter topic", clusterview.UnknownCount)
	case topic == "":
		v.AddTile("Dead-letter topic", page.DisplayValue{As: page.ValueWithHint{Value: "none", Hint: "failed records are dropped"}, Export: ""})
	default:
		v.AddTile("Dead-letter topic", topicLink(topic))
	}
}

func deadLetterTopic(v *request, group string) (topic string, known bool) {
	if !v.may(acl.DescribeConfigs, acl.Group, group) {
		return "", false
	}
	ctx, cancel := v.shortContext()
	defer cancel()
	r := ops.ConfigResource{Kind: kmsg.ConfigResourceTypeGroupConfig, Name: group}
	rows, err := v.ops().ConfigRows(ctx, r, []string{config.DeadLetterTopicKey})
	for _, row := range rows {
		topic = strings.TrimSpace(*cmp.Or(row.Value, new("")))
	}
	return topic, err == nil
}

// discardedRecordsHint describes whether the records that a share group has discarded were saved.
// The brokers reset their count of dropped records after an hour without one, so the hint does not
// cover older drops.
func discardedRecordsHint(p kctlmsg.GroupProgress, topic string, known bool) string {
	var dropped, deleted int64
	for _, t := range p.Topics {
		deleted += t.Queue.Deleted
		for _, streak := range t.Queue.Dropped {
			dropped += streak.Records
		}
	}
	switch {
	case dropped > 0:
		return humanize.Number(dropped) + " recently dropped without a copy"
	case deleted > 0:
		return humanize.Number(deleted) + " deleted before they were processed"
	case !known:
		return ""
	case topic == "":
		return "not saved in a dead-letter topic"
	}
	return "saved in the dead-letter topic while it was set"
}

// offsetsTable adds the table of a group's offsets and lag by partition. For a share group it
// names no owning member, because the members share the partitions.
func offsetsTable(v *request, g clusterview.Group, members []clusterview.Member) {
	owners := map[ops.TopicPartition]any{}
	for _, m := range members {
		for topic, partitions := range m.Assignment {
			for _, p := range partitions {
				owners[ops.TopicPartition{Topic: topic, Partition: p}] = memberCell(m)
			}
		}
	}
	if g.Type == groupops.TypeShare {
		clear(owners)
	}
	var most clusterview.Count
	for _, t := range g.Topics {
		for _, p := range t.Positions {
			most = max(most, p.Lag)
		}
	}
	progress := v.visibleProgress(g)
	marks := stalledPartitions(g, progress)
	var rows [][]any
	for _, t := range g.Topics {
		reads := v.may(acl.Read, acl.Topic, t.Topic)
		for i, p := range t.Positions {
			at := ops.TopicPartition{Topic: t.Topic, Partition: int32(i)}
			committed, bar := offsetCell(int64(p.Committed)), page.BarGauge{Value: p.Lag, Of: int64(most)}
			if reads && p.Committed.Known() && p.Committed < p.End {
				query := fmt.Sprintf("&partition=%d&offset=%d", i, p.Committed)
				committed = link(committed, urlByName("/topic/record", t.Topic)+query)
			}
			if marks[at] != "" {
				committed, bar.Tone = page.ValueWithHint{Value: committed, Hint: string(marks[at])}, page.ToneWarn
			} else if t.Changelog {
				committed = page.ValueWithHint{Value: committed, Hint: "changelog, excluded from group lag"}
			}
			rows = append(rows, []any{
				topicLink(t.Topic), page.ID(i), committed, page.ID(p.End), bar, page.Millis(p.TimeLagMs), owners[at],
			})
		}
	}
	table := v.AddTable("Offsets", "Topic, Partition, Committed, End, Lag, Time lag, Member", rows)
	table.AboveCharts = true
	if v.maySkip(g) && suggestsBadRecord(progress, marks) {
		table.AddColumn("Skip", func(row []any) any {
			at := ops.TopicPartition{Topic: page.ExportText(row[0]), Partition: int32(row[1].(page.ID))}
			if marks[at] != health.ReasonStuck {
				return ""
			}
			return link("Skip this record…", skipURL(g.ID, at))
		})
	}
}

// memberCell shortens a member's id to its client id and eight characters that tell members apart.
func memberCell(m clusterview.Member) any {
	own := strings.TrimPrefix(m.ID, m.ClientID+"-")
	name := cmp.Or(m.InstanceID, m.ClientID+"-"+strings.ToValidUTF8(own[:min(len(own), 8)], ""))
	return page.DisplayValue{As: name + " at " + strings.TrimPrefix(m.Host, "/"), Export: m.ID}
}

// stalledPartitions returns the partitions on which health.DiagnoseGroup considers the group stalled
// (health.ReasonBlockedByTxn or health.ReasonStuck), each with that reason. Explain names only one topic for each
// reason and only one of its partitions, so each topic is explained separately, and its Positions
// supply the other partitions.
func stalledPartitions(g clusterview.Group, p kctlmsg.GroupProgress) map[ops.TopicPartition]health.DiagnosisReason {
	positions := map[string][]clusterview.Position{}
	for _, t := range g.Topics {
		positions[t.Topic] = t.Positions
	}
	marks := map[ops.TopicPartition]health.DiagnosisReason{}
	for _, t := range p.Topics {
		one := p
		one.Topics = []kctlmsg.TopicProgress{t}
		for _, s := range health.DiagnoseGroup(one) {
			if s.Reason != health.ReasonBlockedByTxn && s.Reason != health.ReasonStuck {
				continue
			}
			for i, at := range positions[t.Topic] {
				stuck := at.Stuck || at.Waiting && t.Stuck.Partitions == 0 // a stall survives a rebalance
				if int32(i) == s.Partition || s.Reason == health.ReasonBlockedByTxn && at.Held || s.Reason == health.ReasonStuck && stuck {
					marks[ops.TopicPartition{Topic: t.Topic, Partition: int32(i)}] = s.Reason
				}
			}
		}
	}
	return marks
}

// suggestsBadRecord reports whether skipping a record is likely to help. If a group is stuck on several
// partitions and consumes nothing at all, its consumers have probably stopped.
func suggestsBadRecord(p kctlmsg.GroupProgress, marks map[ops.TopicPartition]health.DiagnosisReason) bool {
	stuck := 0
	for _, reason := range marks {
		if reason == health.ReasonStuck {
			stuck++
		}
	}
	consumes := slices.ContainsFunc(p.Topics, func(t kctlmsg.TopicProgress) bool { return t.Read > 0 })
	return stuck == 1 || stuck > 1 && consumes
}
