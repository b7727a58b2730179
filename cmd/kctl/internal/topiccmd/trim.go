package topiccmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/ops"
)

// trimRow is a partition whose first records are deleted.
type trimRow struct {
	topic           string
	partition       int32
	start, newStart int64
	end             int64
	status          string
}

func topicTrimCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[trimRow]{
		{Key: "topic", Doc: "the topic", Value: func(t trimRow) any { return t.topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(t trimRow) any { return t.partition }},
		{Key: "start", Right: true, Doc: "first offset before", Value: func(t trimRow) any { return t.start }},
		{Key: "new_start", Right: true, Doc: "first offset after", Value: func(t trimRow) any { return t.newStart }},
		{Key: "end", Right: true, Doc: "the offset that the next record gets", Value: func(t trimRow) any { return t.end }},
		{
			Key: "offsets", Right: true, Doc: "how many offsets go; records, unless compaction or transactions left gaps",
			Value: func(t trimRow) any { return t.newStart - t.start },
		},
		{Key: "status", Doc: "done; planned with --dry-run; unchanged; failed", Value: func(t trimRow) any { return t.status }},
	}
	return cmdline.Asks.Command(&cli.Command{
		Name:      "trim",
		Usage:     "delete the oldest records of a topic",
		ArgsUsage: "TOPIC",
		Description: cmdline.Describe("Moves the start of partitions forward (DeleteRecords). Only whole segments free space; a partition "+
			"that is trimmed to its end frees all of it. "+
			"Compacted and internal topics cannot be trimmed.",
			"kctl topic trim orders --before 2026-01-01 --dry-run",
			"kctl topic trim orders --before -7d --yes",
			"kctl topic trim orders --before-offset 0:1000,1:900",
			"kctl topic trim orders --before-offset end --yes"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "before", Usage: "delete the records older than `TIME`: 2026-01-31, 2026-01-31T14:00Z, -7d"},
			&cli.StringFlag{
				Name: "before-offset", Usage: "delete the records before `OFFSET`: P:OFFSET,P:OFFSET, or one offset (or end) for all partitions",
			},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, cols, topicTrim),
	})
}

func topicTrim(s *ui.Session, c *cli.Context) ([]trimRow, error) {
	if err := cmdline.NeedArgs(c, 1, 1, "topic"); err != nil {
		return nil, err
	}
	where, err := trimPosition(s, c)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	topic := c.Args().First()
	topics, err := l.Topics(ctx, []string{topic}, true)
	if err != nil {
		return nil, err
	}
	if err := refuseTrim(topics[0], output.OrEmpty(cleanupPolicies(ctx, l, topics)[topic])); err != nil {
		return nil, err
	}
	rows, err := trimPlan(ctx, l, topic, where)
	if err != nil {
		return nil, err
	}
	sizes, _ := ops.LeaderSizes(ctx, l.Ops(), topics) // they are only for a note
	if _, err = l.Run(c, trimChange(l, rows)); !errors.Is(err, ops.ErrNotAgreed) {
		noteFreedSpace(s, rows, sizes)
	}
	return rows, err
}

// refuseTrim returns an error for a topic that the brokers would refuse to trim, so that a dry run
// fails too. The error says how to free space instead.
func refuseTrim(t kmsg.MetadataResponseTopic, policy string) error {
	switch {
	case t.IsInternal:
		return &exit.Error{
			Status: exit.Precondition, Text: "topic " + *t.Topic + " is internal and cannot be trimmed",
			Advice: "compaction shrinks it; `kctl group delete` removes the offsets of unused groups",
		}
	case strings.Contains(policy, "compact") && !strings.Contains(policy, "delete"):
		return &exit.Error{
			Status: exit.Precondition, Text: "topic " + *t.Topic + " is compacted and cannot be trimmed: that would delete the last value of keys",
			Advice: "write tombstones, or allow deletion with `kctl topic alter " + *t.Topic +
				" -c cleanup.policy=compact,delete`, which also turns on retention.ms",
		}
	}
	return nil
}

// noteFreedSpace says how much space the trim frees, and when. The protocol does not show where segments end, so the figure for
// a partly trimmed partition is an estimate.
func noteFreedSpace(s *ui.Session, rows []trimRow, sizes map[ops.TopicPartition]int64) {
	var whole, partial int64
	for _, r := range rows {
		size := sizes[ops.TopicPartition{Topic: r.topic, Partition: r.partition}]
		switch {
		case r.newStart == r.start:
		case r.newStart >= r.end:
			whole += size
		default:
			partial += int64(float64(size) * float64(r.newStart-r.start) / float64(r.end-r.start))
		}
	}
	switch {
	case partial > 0:
		s.Say("this frees from %s to about %s per replica %s; a segment stays while it has a record that is kept", units.FormatSize(whole),
			units.FormatSize(whole+partial), whenFreed)
	case whole > 0:
		s.Say("this frees %s per replica %s", units.FormatSize(whole), whenFreed)
	}
}

const whenFreed = "after file.delete.delay.ms (default 1m), at once if the disk is full"

// trimChange needs no confirmation, because a leader answers when its replicas have followed.
func trimChange(l *admin.Client, rows []trimRow) ops.Change {
	var losses []string
	for _, r := range rows {
		if r.newStart > r.start {
			losses = append(losses,
				fmt.Sprintf("%s-%d: offsets %d to %d, %s in all", r.topic, r.partition, r.start, r.newStart-1, units.FormatCount(r.newStart-r.start)))
		}
	}
	if len(losses) == 0 {
		return ops.Change{}
	}
	return ops.Change{
		Losses: ops.Loses(losses...), Word: rows[0].topic,
		Apply: func(ctx context.Context) error { return trim(ctx, l, rows) },
	}
}

// trimPosition reads --before and --before-offset as the position where the log shall begin.
func trimPosition(s *ui.Session, c *cli.Context) (ops.Position, error) {
	before, offset := c.String("before"), c.String("before-offset")
	if (before == "") == (offset == "") {
		return ops.Position{}, exit.Usagef("give either --before TIME or --before-offset")
	}
	if before != "" {
		t, err := s.PastTime(c, "before")
		if err != nil {
			return ops.Position{}, err
		}
		return ops.ParsePosition(ops.TimePosition(t))
	}
	pos, err := ops.ParsePosition(offset)
	if err == nil && pos.Kind != ops.AtOffset && pos.Kind != ops.AtEnd && pos.Kind != ops.PerPartition {
		err = exit.Usagef("--before-offset %s: want P:OFFSET,P:OFFSET, one offset, or end", offset)
	}
	return pos, err
}

func trimPlan(ctx context.Context, l *admin.Client, topic string, where ops.Position) ([]trimRow, error) {
	logs, err := l.Logs(ctx, []string{topic}, kgo.ReadUncommitted())
	if err != nil {
		return nil, err
	}
	targets, err := l.Resolve(ctx, where, logs)
	if err != nil {
		return nil, err
	}
	var rows []trimRow
	for _, g := range logs {
		to, ok := targets[g.TopicPartition]
		if !ok {
			continue
		}
		if to > g.End {
			return nil, &exit.Error{
				Status: exit.Usage, Text: fmt.Sprintf("%s-%d ends at %d, before %d", g.Topic, g.Partition, g.End, to),
				Advice: "`kctl topic describe " + topic + " --partitions` shows start and end",
			}
		}
		row := trimRow{topic: g.Topic, partition: g.Partition, start: g.Start, newStart: max(to, g.Start), end: g.End, status: "planned"}
		if row.newStart == row.start {
			row.status = "unchanged"
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func trim(ctx context.Context, l *admin.Client, rows []trimRow) error {
	offsets := kadm.Offsets{}
	for _, r := range rows {
		if r.status == "planned" {
			offsets.AddOffset(r.topic, r.partition, r.newStart, -1)
		}
	}
	trimmed, _ := l.Ops().DeleteRecords(ctx, offsets) // each partition has its error
	var errs []error
	for i, r := range rows {
		if r.status != "planned" {
			continue
		}
		at := ops.TopicPartition{Topic: r.topic, Partition: r.partition}
		rows[i].status, rows[i].newStart = ops.Done, trimmed[at].Start
		if err := trimmed[at].Err; err != nil {
			rows[i].status, rows[i].newStart = "failed", r.start
			errs = append(errs, exit.About(at.String(), err))
		}
	}
	return exit.AllOf(errs...)
}
