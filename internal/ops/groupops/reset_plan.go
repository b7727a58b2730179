package groupops

import (
	"context"
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
)

// Plan is PlanReset with the additional checks of `kctl group reset` and the console, which Kafka's
// tools do not make.
func (r ResetRequest) Plan(ctx context.Context, c ops.Client) ([]OffsetChange, error) {
	changes, err := PlanReset(ctx, c, r)
	if err != nil {
		return nil, err
	}
	if len(changes) == 0 {
		return nil, &operr.Error{Kind: operr.KindNotFound, Text: "none of the group's partitions match the selection"}
	}
	warnOfTimestamp(c, r.Target, changes)
	if ops.ForbiddenResources(ctx, c.Kafka, acl.Read, acl.Group, r.Group)[r.Group] {
		c.Warn("the reset will fail, because it requires the Read permission on group %s", r.Group)
	}
	topics := TopicsOf(changes)
	forbidden := ops.ForbiddenResources(ctx, c.Kafka, acl.Read, acl.Topic, topics...)
	for _, topic := range topics {
		if forbidden[topic] {
			c.Warn("the reset will fail in topic %s, because it requires the Read permission on the topic", topic)
		}
	}
	return changes, nil
}

// TopicsOf returns the topics of a plan, sorted.
func TopicsOf(changes []OffsetChange) (topics []string) {
	for _, m := range changes {
		topics = append(topics, m.Topic)
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// warnOfTimestamp warns of a target that rpk would read as a Unix timestamp. Here it is an offset,
// and the group would skip its whole backlog.
func warnOfTimestamp(c ops.Client, target string, changes []OffsetChange) {
	n, err := strconv.ParseUint(target, 10, 63)
	reached := func(m OffsetChange) bool { return m.To >= int64(n) }
	if err == nil && n >= 1e9 && !slices.ContainsFunc(changes, reached) {
		c.Warn("%s is interpreted as an offset, and is beyond the end of every partition; to reset by "+
			"timestamp, specify a date, a relative time such as -2h, or @MILLISECONDS", target)
	}
}

// WithReviewedOffsets gives a new plan the offsets that the user has reviewed in an earlier one.
// The plans differ on a busy topic, whose end offsets advance. It fails if a reviewed offset is no
// longer in the log.
func WithReviewedOffsets(changes []OffsetChange, reviewed map[ops.TopicPartition]int64) (same []OffsetChange, _ error) {
	for _, m := range changes {
		if to, ok := reviewed[m.TopicPartition]; ok && to >= m.start && to <= m.End {
			m.To = to
			same = append(same, m)
		}
	}
	if len(same) < len(reviewed) {
		return nil, &operr.Error{
			Kind: operr.KindConflict, Text: "nothing was changed, because some offsets of the preview no longer exist",
		}
	}
	return same, nil
}
