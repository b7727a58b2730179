package groupops

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/ops"
)

// markChangelogs fills in the Changelogs of each group, whose Partitions must be sorted.
// It reads the cleanup policy only of the topics for which the policy decides the outcome.
func markChangelogs(ctx context.Context, c ops.Client, groups []ConsumerGroup) {
	candidates := map[string]bool{}
	for i := range groups {
		for _, topic := range groups[i].changelogsIf(func(string) bool { return true }) {
			candidates[topic] = true
		}
	}
	if len(candidates) == 0 {
		return
	}
	compacted := compactedTopics(ctx, c, slices.Collect(maps.Keys(candidates)))
	for i := range groups {
		groups[i].Changelogs = groups[i].changelogsIf(func(topic string) bool { return compacted[topic] })
	}
}

// changelogsIf returns the group's changelog topics in sorted order, given which topics are compacted.
func (g *ConsumerGroup) changelogsIf(compacted func(topic string) bool) (topics []string) {
	inTopic, inGroup := g.countOffsets()
	for _, p := range g.Partitions {
		use := lag.TopicUsage{
			Name: p.Topic, Compacted: compacted(p.Topic), Share: g.Kind == TypeShare,
			OffsetsInTopic: inTopic[p.Topic], OffsetsInGroup: inGroup,
		}
		if p.exists && use.IsChangelog() {
			topics = append(topics, p.Topic)
		}
	}
	return slices.Compact(topics)
}

// compactedTopics omits the topics whose cleanup policy cannot be read.
func compactedTopics(ctx context.Context, c ops.Client, topics []string) map[string]bool {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		req.Resources = append(req.Resources, ops.TopicResource(topic).DescribeRequest([]string{"cleanup.policy"}).Resources...)
	}
	resp, err := req.RequestWith(ctx, ops.BestEffortRequestor(ops.ChunkingRequestor(c.Kafka)))
	if err != nil {
		return nil
	}
	compacted := map[string]bool{}
	for _, r := range resp.Resources {
		for _, policy := range r.Configs {
			compacted[r.ResourceName] = policy.Value != nil && strings.Contains(*policy.Value, "compact")
		}
	}
	return compacted
}

// PartitionsCountedInLag returns the partitions that count towards the group's lag: all except
// those of its Changelogs and FormerTopics.
func (g *ConsumerGroup) PartitionsCountedInLag() []GroupPartition {
	if len(g.Changelogs)+len(g.FormerTopics) == 0 {
		return g.Partitions
	}
	return slices.DeleteFunc(slices.Clone(g.Partitions), func(p GroupPartition) bool {
		return g.inChangelog(p) || slices.Contains(g.FormerTopics, p.Topic)
	})
}

func (g *ConsumerGroup) inChangelog(p GroupPartition) bool {
	return slices.Contains(g.Changelogs, p.Topic)
}
