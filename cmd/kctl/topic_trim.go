package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
)

// trimRow is a partition whose first records are deleted.
type trimRow struct {
	topic           string
	partition       int32
	start, newStart int64
	end             int64
	status          string
}

func topicTrimCommand(s *session) *cli.Command {
	cols := []column[trimRow]{
		{key: "topic", doc: "the topic", value: func(t trimRow) any { return t.topic }},
		{key: "partition", head: "P", right: true, doc: "the partition", value: func(t trimRow) any { return t.partition }},
		{key: "start", right: true, doc: "first offset before", value: func(t trimRow) any { return t.start }},
		{key: "new_start", right: true, doc: "first offset after", value: func(t trimRow) any { return t.newStart }},
		{key: "end", right: true, doc: "the offset that the next record gets", value: func(t trimRow) any { return t.end }},
		{key: "offsets", right: true, doc: "how many offsets go; records, unless compaction or transactions left gaps", value: func(t trimRow) any { return t.newStart - t.start }},
		{key: "status", doc: "done; planned with --dry-run; unchanged; failed", value: func(t trimRow) any { return t.status }},
	}
	return &cli.Command{
		Name:      "trim",
		Usage:     "delete the oldest records of a topic",
		ArgsUsage: "TOPIC",
		Description: describe("Moves the start of partitions forward (DeleteRecords). Only whole segments free space; a partition that is trimmed to its end frees all of it. "+
			"Compacted and internal topics cannot be trimmed.",
			"kctl topic trim orders --before 2026-01-01 --dry-run",
			"kctl topic trim orders --before -7d --yes",
			"kctl topic trim orders --before-offset 0:1000,1:900",
			"kctl topic trim orders --before-offset end --yes"),
		Flags: flagSet([]cli.Flag{
			&cli.StringFlag{Name: "before", Usage: "delete what is older than `TIME`: 2026-01-31, 2026-01-31T14:00Z, -7d"},
			&cli.StringFlag{Name: "before-offset", Usage: "delete what lies before `OFFSET`: P:OFFSET,P:OFFSET, or one offset (or end) for all partitions"},
			yesFlag(), dryRunFlag(),
		}, outputFlags(), clientFlags()),
		Action: listing(s, cols, s.topicTrim),
	}
}

func (s *session) topicTrim(c *cli.Context) ([]trimRow, error) {
	if err := needArgs(c, 1, 1, "topic"); err != nil {
		return nil, err
	}
	where, err := trimPosition(c)
	if err != nil {
		return nil, err
	}
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	topic := c.Args().First()
	topics, err := l.topics(ctx, []string{topic}, "", true)
	if err != nil {
		return nil, err
	}
	if err := refuseTrim(topics[0], orEmpty(l.cleanupPolicies(ctx, topics)[topic])); err != nil {
		return nil, err
	}
	rows, err := l.trimPlan(ctx, topic, where)
	if err != nil {
		return nil, err
	}
	sizes := l.leaderSizes(ctx, topics)
	if !c.Bool("dry-run") {
		rows, err = l.confirmAndTrim(c, rows)
	}
	s.tellOfSpace(rows, sizes)
	return rows, err
}

// refuseTrim applies the brokers' rule ahead of them, so that a dry run fails too, and says what frees space instead.
func refuseTrim(t kmsg.MetadataResponseTopic, policy string) error {
	switch {
	case t.IsInternal:
		return &failure{
			status: exitCondition, text: "topic " + *t.Topic + " is internal and cannot be trimmed",
			advice: "compaction shrinks it; `kctl group delete` removes the offsets of unused groups",
		}
	case strings.Contains(policy, "compact") && !strings.Contains(policy, "delete"):
		return &failure{
			status: exitCondition, text: "topic " + *t.Topic + " is compacted and cannot be trimmed: that would delete the last value of keys",
			advice: "write tombstones, or allow deletion with `kctl topic alter " + *t.Topic + " -c cleanup.policy=compact,delete`, which also turns on retention.ms",
		}
	}
	return nil
}

// tellOfSpace says how much space the trim frees, and when. The protocol does not show where segments end, so the figure for
// a partly trimmed partition is an estimate.
func (s *session) tellOfSpace(rows []trimRow, sizes map[topicPartition]int64) {
	var whole, partial int64
	for _, r := range rows {
		switch size := sizes[topicPartition{r.topic, r.partition}]; {
		case r.newStart == r.start:
		case r.newStart >= r.end:
			whole += size
		default:
			partial += int64(float64(size) * float64(r.newStart-r.start) / float64(r.end-r.start))
		}
	}
	switch {
	case partial > 0:
		s.say("this frees from %s to about %s per replica %s; a segment stays while it has a record that is kept", formatSize(whole), formatSize(whole+partial), whenFreed)
	case whole > 0:
		s.say("this frees %s per replica %s", formatSize(whole), whenFreed)
	}
}

const whenFreed = "after file.delete.delay.ms (default 1m), at once if the disk is full"

func (l *link) confirmAndTrim(c *cli.Context, rows []trimRow) ([]trimRow, error) {
	var losses []string
	for _, r := range rows {
		if r.newStart > r.start {
			losses = append(losses, fmt.Sprintf("%s-%d: offsets %d to %d, %s in all", r.topic, r.partition, r.start, r.newStart-1, formatCount(r.newStart-r.start)))
		}
	}
	if len(losses) == 0 {
		return rows, nil
	}
	if err := l.s.confirm(c, losses, rows[0].topic); err != nil {
		return nil, err
	}
	ctx, cancel := l.limited(c)
	defer cancel()
	return l.trim(ctx, rows)
}

// trimPosition reads --before and --before-offset as the position where the log shall begin.
func trimPosition(c *cli.Context) (position, error) {
	before, offset := c.String("before"), c.String("before-offset")
	if (before == "") == (offset == "") {
		return position{}, usage("give either --before TIME or --before-offset")
	}
	if before != "" {
		return parsePosition("@" + before)
	}
	pos, err := parsePosition(offset)
	if err == nil && pos.kind != atOffset && pos.kind != atEnd && pos.kind != perPartition {
		err = usage("--before-offset %s: want P:OFFSET,P:OFFSET, one offset, or end", offset)
	}
	return pos, err
}

func (l *link) trimPlan(ctx context.Context, topic string, where position) ([]trimRow, error) {
	logs, err := l.logs(ctx, []string{topic}, kgo.ReadUncommitted())
	if err != nil {
		return nil, err
	}
	targets, err := l.resolve(ctx, where, logs)
	if err != nil {
		return nil, err
	}
	var rows []trimRow
	for _, g := range logs {
		to, ok := targets[g.topicPartition]
		if !ok {
			continue
		}
		if to > g.end {
			return nil, &failure{
				status: exitUsage, text: fmt.Sprintf("%s-%d ends at %d, before %d", g.topic, g.partition, g.end, to),
				advice: "`kctl topic describe " + topic + " --partitions` shows start and end",
			}
		}
		row := trimRow{topic: g.topic, partition: g.partition, start: g.start, newStart: max(to, g.start), end: g.end, status: "planned"}
		if row.newStart == row.start {
			row.status = "unchanged"
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func (l *link) trim(ctx context.Context, rows []trimRow) ([]trimRow, error) {
	offsets := kadm.Offsets{}
	for _, r := range rows {
		if r.status == "planned" {
			offsets.AddOffset(r.topic, r.partition, r.newStart, -1)
		}
	}
	resp, requestErr := l.adm.DeleteRecords(ctx, offsets)
	var errs []error
	for i, r := range rows {
		if r.status != "planned" {
			continue
		}
		answer, ok := resp.Lookup(r.topic, r.partition)
		rows[i].status, rows[i].newStart = "done", answer.LowWatermark
		if err := itemError(ok, answer.Err, requestErr); err != nil {
			rows[i].status, rows[i].newStart = "failed", r.start
			errs = append(errs, about(topicPartition{r.topic, r.partition}.String(), err))
		}
	}
	return rows, allOf(errs...)
}
