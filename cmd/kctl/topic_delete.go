package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
)

func topicDeleteCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:      "delete",
		Usage:     "delete topics with their records",
		ArgsUsage: "TOPIC... | --regex REGEX",
		Description: describe("",
			"kctl topic delete orders",
			"kctl topic delete --regex '^test-' --dry-run",
			"kctl topic delete orders --yes --if-exists"),
		Flags: flagSet([]cli.Flag{
			&cli.StringFlag{Name: "regex", Usage: "all topics with a match of `REGEX` in their name (never the internal ones)"},
			&cli.BoolFlag{Name: "if-exists", Usage: "no error for a topic that is not there"},
			yesFlag(), dryRunFlag(), noWaitFlag(),
		}, outputFlags(), clientFlags()),
		Action: listing(s, changeColumns(
			detail("partitions", "", "number of partitions", plainText),
			detail("size_bytes", "SIZE", "bytes on the leaders' disks", sizeText),
		), s.topicDelete),
	}
}

func sizeText(v any) string { return formatSize(v.(int64)) }

func (s *session) topicDelete(c *cli.Context) ([]change, error) {
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	topics, missing, err := l.chosenTopics(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 && !c.Bool("if-exists") {
		return nil, each(missing, missingTopic)
	}
	plan, losses, err := l.deletionPlan(ctx, topics, c.Bool("dry-run"))
	if err != nil || len(plan) == 0 {
		return unchanged(missing, "delete"), err
	}
	if c.Bool("dry-run") {
		return slices.Concat(plan, unchanged(missing, "delete")), nil
	}
	name := plan[0].topic
	if len(plan) > 1 {
		name = fmt.Sprintf("%d topics", len(plan))
	}
	if err := s.confirm(c, losses, name); err != nil {
		return nil, err
	}
	ctx, cancel := l.limited(c) // thinking about the question does not count
	defer cancel()
	done, err := l.deleteTopics(ctx, topics, plan, !c.Bool("no-wait"))
	return append(done, unchanged(missing, "delete")...), err
}

func unchanged(topics []string, action string) []change {
	var out []change
	for _, t := range topics {
		out = append(out, change{topic: t, action: action, status: "unchanged"})
	}
	return out
}

func (l *link) deletionPlan(ctx context.Context, topics []kmsg.MetadataResponseTopic, dryRun bool) (plan []change, losses []string, err error) {
	rows, err := l.topicRows(ctx, topics, "")
	for _, r := range rows {
		details := object{{"partitions", r.partitions}}
		loss := fmt.Sprintf("%s: %d partitions", r.name, r.partitions)
		if r.size != nil {
			details = append(details, member{"size_bytes", *r.size})
			loss += ", " + formatSize(*r.size)
		}
		plan = append(plan, change{r.name, "delete", status(dryRun), details})
		losses = append(losses, loss)
	}
	return plan, losses, err
}

func (l *link) deleteTopics(ctx context.Context, topics []kmsg.MetadataResponseTopic, plan []change, wait bool) ([]change, error) {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = int32(l.timeout.Milliseconds())
	ids := map[string][16]byte{}
	for _, t := range topics {
		ids[*t.Topic] = t.TopicID
		r := kmsg.NewDeleteTopicsRequestTopic()
		r.Topic = t.Topic
		req.Topics, req.TopicNames = append(req.Topics, r), append(req.TopicNames, *t.Topic)
	}
	resp, err := req.RequestWith(ctx, l.cl)
	if err != nil {
		return nil, err
	}
	var done []change
	err = each(resp.Topics, func(t kmsg.DeleteTopicsResponseTopic) error {
		name := ""
		if t.Topic != nil {
			name = *t.Topic
		}
		if t.ErrorCode != 0 {
			delete(ids, name)
			return about("topic "+name, kafkaError(t.ErrorCode, t.ErrorMessage))
		}
		for _, p := range plan {
			if p.topic == name {
				done = append(done, p)
			}
		}
		return nil
	})
	if wait && len(ids) > 0 {
		if waitErr := l.waitForAbsence(ctx, ids); waitErr != nil && err == nil {
			err = waitErr
		}
	}
	return done, err
}

// joinInts writes broker ids: 1,2,3.
func joinInts(ids []int32) string {
	var parts []string
	for _, id := range ids {
		parts = append(parts, strconv.Itoa(int(id)))
	}
	return strings.Join(parts, ",")
}
