package configops

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
)

// TrimmedPartition is a partition whose first records are deleted.
type TrimmedPartition struct {
	ops.LogRange
	NewStart int64
	Status   string
}

// PlanTrim returns the change that deletes the records of a topic before a position. The change
// keeps the rows up to date. It has no Confirm, because a leader responds only when its followers
// have advanced their log start offsets.
func PlanTrim(ctx context.Context, c ops.Client, topic string, where ops.Position) ([]TrimmedPartition, ops.Change, error) {
	topics, err := c.Topics(ctx, []string{topic}, true)
	if err == nil {
		// If the protection or the cleanup policy is unknown, the brokers decide.
		protection, _ := c.TopicProtection(ctx, topic)
		policy, _ := c.BestEffort().ConfigRows(ctx, ops.TopicResource(topic), []string{cleanupPolicy})
		err = cmp.Or(ops.PolicyViolation(protection.CheckTrim(topic)), checkTrimmable(topics[0], policy))
	}
	if err != nil {
		return nil, ops.Change{}, err
	}
	rows, err := trimRows(ctx, c, topics[0], where)
	l := &loss{topic: topic, before: map[ops.TopicPartition]int64{}}
	var spans []string
	for _, r := range rows {
		if r.Status == ops.ChangePlanned {
			l.before[r.TopicPartition] = r.NewStart
			spans = append(spans, fmt.Sprintf("%d to %d of partition %d", r.Start, r.NewStart-1, r.Partition))
		}
	}
	if len(spans) == 0 {
		return rows, ops.Change{}, err
	}
	if more := len(spans) - maxLines; more > 0 {
		spans = append(spans[:maxLines], "and in "+humanize.Count(more, "more partition"))
	}
	l.action = "will lose the records at offsets " + strings.Join(spans, ", ")
	return rows, ops.Change{
		Losses: func(ctx context.Context) ([]string, error) {
			lines, err := (&lossPlanner{Client: c, topics: topics}).lines(l)(ctx)
			return append(lines, freedByTrim(ctx, c, topic, rows)), err
		},
		AlwaysShowLosses: true, ApprovalWord: topic,
		Precheck: func(ctx context.Context) error {
			if ops.ForbiddenResources(ctx, c.Kafka, acl.Delete, acl.Topic, topic)[topic] {
				return operr.Wrap("topic "+topic, ops.MissingPermissionError(acl.Delete, acl.Topic))
			}
			return nil
		},
		Apply: func(ctx context.Context) error {
			// DeleteRecords has no topic id, and the user may have spent a long time at the prompt.
			if now, err := c.Topics(ctx, []string{topic}, true); err == nil && now[0].TopicID != topics[0].TopicID {
				return operr.Wrap("topic "+topic, ops.ErrTopicRecreated)
			}
			return trim(ctx, c, rows)
		},
	}, nil
}

// checkTrimmable returns an error for a topic that the brokers would not trim, so that a dry run
// fails too. The error explains how to free space instead.
func checkTrimmable(t kmsg.MetadataResponseTopic, policy []ops.ConfigRow) error {
	if t.IsInternal {
		return &operr.Error{
			Kind: operr.KindPrecondition, Text: "topic " + *t.Topic + " is internal and cannot be trimmed",
			Advice: "internal topics shrink through compaction; `kctl group delete` removes the offsets of unused groups",
		}
	}
	for _, r := range policy {
		if r.Value != nil && strings.Contains(*r.Value, "compact") && !strings.Contains(*r.Value, "delete") {
			return &operr.Error{
				Kind: operr.KindPrecondition,
				Text: "topic " + *t.Topic + " is compacted and cannot be trimmed, because that would delete the " +
					"latest value of some keys",
				Advice: "write tombstones, or allow deletion with `kctl topic alter " + humanize.ShellQuote(*t.Topic) +
					" -c cleanup.policy=compact,delete`, which also makes retention.ms apply",
			}
		}
	}
	return nil
}

func trimRows(ctx context.Context, c ops.Client, t kmsg.MetadataResponseTopic, where ops.Position,
) (rows []TrimmedPartition, _ error) {
	logs, err := c.LogRangesForPosition(ctx, t, where)
	if err != nil {
		return nil, err
	}
	targets, err := c.ResolvePosition(ctx, where, logs)
	if err != nil {
		return nil, err
	}
	for _, g := range logs {
		switch to, chosen := targets[g.TopicPartition]; {
		case !chosen:
		case to > g.End:
			return nil, &operr.Error{
				Kind: operr.KindInvalid, Text: fmt.Sprintf("%s ends at offset %d, before the requested offset %d",
					g.TopicPartition, g.End, to),
				Advice: humanize.Command("`kctl topic describe %s --partitions`", g.Topic) + " shows the start and end offsets",
			}
		case to > g.Start:
			rows = append(rows, TrimmedPartition{g, to, ops.ChangePlanned})
		default:
			rows = append(rows, TrimmedPartition{g, g.Start, ops.ChangeUnchanged})
		}
	}
	return rows, nil
}

func trim(ctx context.Context, c ops.Client, rows []TrimmedPartition) error {
	offsets := kadm.Offsets{}
	for _, r := range rows {
		if r.Status == ops.ChangePlanned {
			offsets.AddOffset(r.Topic, r.Partition, r.NewStart, -1)
		}
	}
	trimmed, _ := c.DeleteRecords(ctx, offsets) // each partition has its error
	var errs []error
	for i, r := range rows {
		switch outcome, sent := trimmed[r.TopicPartition]; {
		case outcome.Err != nil:
			rows[i].Status, rows[i].NewStart = ops.ChangeFailed, r.Start
			errs = append(errs, operr.Wrap(r.String(), outcome.Err))
		case sent:
			rows[i].Status, rows[i].NewStart = ops.ChangeDone, outcome.Start
		}
	}
	return operr.Join(errs...)
}

// freedByTrim describes how much disk space a trim will free, and when.
func freedByTrim(ctx context.Context, c ops.Client, topic string, rows []TrimmedPartition) string {
	starts := map[int32]int64{}
	for _, r := range rows {
		if r.NewStart > r.Start {
			starts[r.Partition] = r.NewStart
		}
	}
	const rule = "; a segment is deleted only when all of its records have been trimmed"
	switch freed, known := ops.BytesFreedByTrim(ctx, c, topic, starts); {
	case !known:
		return "cannot determine how much disk space this frees" + rule
	case freed == 0:
		return "this frees no space" + rule
	default:
		return "this frees " + humanize.Size(freed) + " per replica after file.delete.delay.ms (default 1m), or " +
			"immediately if the disk is nearly full"
	}
}
