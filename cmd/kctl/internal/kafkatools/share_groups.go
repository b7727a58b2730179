package kafkatools

import (
	"fmt"

	"github.com/karstlog/karst/internal/ops/groupops"
)

func shareGroupsTool() Tool {
	tool := groupTool{kind: groupops.TypeShare, offsets: describeShareOffsets, members: describeShareMembers}
	return tool.build(topicOptions,
		"kctl kafka-share-groups --bootstrap-server localhost:9092 --describe --group jobs",
		"kctl kafka-share-groups --bootstrap-server localhost:9092 --group jobs --topic orders --reset-offsets --to-earliest --execute")
}

func describeShareOffsets(a *toolCall, g *groupops.ConsumerGroup) {
	if len(g.Partitions) == 0 {
		a.print("\nShare group '%s' has no offset information.", g.ID)
		return
	}
	lines := [][]string{{"GROUP", "TOPIC", "PARTITION", "LEADER-EPOCH", "START-OFFSET", "LAG"}}
	for _, p := range g.Partitions {
		if p.Committed == nil {
			p.Lag = nil
		}
		lines = append(lines, []string{g.ID, p.Topic, fmt.Sprint(p.Partition), leaderEpoch(p), numberOrDash(p.Committed), numberOrDash(p.Lag)})
	}
	a.print("")
	printGroupTable(a, a.verboseOnly(lines, "LEADER-EPOCH"))
}

func describeShareMembers(a *toolCall, g *groupops.ConsumerGroup) {
	lines := [][]string{{"GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID", "#PARTITIONS", "MEMBER-EPOCH", "ASSIGNMENT"}}
	for _, m := range g.Members {
		lines = append(lines, []string{g.ID, m.ID, "/" + m.Host, m.Client, fmt.Sprint(len(m.Assigned)), numberOrDash(m.Epoch), assignmentText(m.Topics)})
	}
	a.print("")
	printGroupTable(a, a.verboseOnly(lines, "MEMBER-EPOCH"))
}
