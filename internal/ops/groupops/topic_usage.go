package groupops

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// TopicUsage returns the usage of each topic. named is ops.TopicUsageQuery.GroupNames. If the
// brokers do not report the groups of a topic, it describes all groups through Kafka's protocol.
func TopicUsage(ctx context.Context, c ops.Client, topics []kmsg.MetadataResponseTopic, named bool,
) map[string]*ops.TopicUsage {
	if len(topics) == 0 {
		return nil
	}
	q := ops.TopicUsageQuery{Partitions: map[string]int{}, GroupNames: named}
	q.Brokers, _ = c.Brokers(ctx) // without them everything is unknown
	for _, t := range topics {
		q.Partitions[*t.Topic] = len(t.Partitions)
	}
	usage, supported := c.TopicUsage(ctx, q)
	if supported {
		return usage
	}
	byTopic, missing := groupsByTopic(ctx, c)
	for topic, u := range usage {
		u.GroupCount, u.Groups, u.GroupsMissing = len(byTopic[topic]), byTopic[topic], missing
	}
	return usage
}

// groupsByTopic returns the values of ops.TopicUsage.Groups and ops.TopicUsage.GroupsMissing.
func groupsByTopic(ctx context.Context, c ops.Client) (byTopic map[string][]kctlmsg.TopicGroup, missing []string) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout/2)
	defer cancel()
	// Brokers list all groups only to a user who may describe the cluster.
	unlisted := ops.ForbiddenResources(ctx, c.Kafka, acl.Describe, acl.Cluster, acl.ClusterResourceName)[acl.ClusterResourceName]
	groups, denied, err := DescribeAuthorizedGroups(ctx, c)
	if err == nil {
		err = fillOffsets(ctx, c, groups)
	}
	if err != nil {
		missing = append(missing, "the groups could not be described: "+operr.Text(err))
	}
	if unlisted || len(denied) > 0 {
		missing = append(missing, ops.HiddenGroupsReason)
	}
	byTopic = map[string][]kctlmsg.TopicGroup{}
	for _, g := range groups {
		members := map[string]int{}
		for _, p := range g.Partitions {
			members[p.Topic] = 0
		}
		for _, topic := range g.subscribedTopics() {
			members[topic] = len(g.Members)
		}
		for topic, n := range members {
			byTopic[topic] = append(byTopic[topic], kctlmsg.TopicGroup{Group: g.ID, Type: cmp.Or(g.Kind, TypeClassic), Members: n})
		}
	}
	return byTopic, missing
}

// subscribedTopics returns the topics that a member names in its subscription or is assigned, with
// duplicates. A subscription by pattern shows only in the assignment.
func (g *ConsumerGroup) subscribedTopics() []string {
	topics := slices.Clone(g.subscriptions)
	for _, m := range g.Members {
		for topic := range m.Topics {
			topics = append(topics, topic)
		}
	}
	return topics
}
