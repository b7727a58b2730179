package kafkatools

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
)

func streamsGroupsTool() Tool {
	tool := groupTool{
		kind: groupops.TypeStreams, assignor: "ASSIGNOR", offsets: describeStreamsOffsets, members: describeStreamsMembers,
	}
	return tool.build([]toolOption{
		{"input-topic", valueOption, "`TOPIC[:P,P]`; repeatable"},
		{"all-input-topics", switchOption, "all source topics of the topology"},
		{"delete-internal-topic", valueOption, "with --reset-offsets or --delete, also delete this internal `TOPIC`; repeatable"},
		{"delete-all-internal-topics", switchOption, "with --reset-offsets or --delete, also delete the changelog and repartition topics"},
		{"topology", unsupportedOption, "topology descriptions require a broker plug-in; `kctl group describe -o json` " +
			"shows the topics"},
	},
		"kctl kafka-streams-groups --bootstrap-server localhost:9092 --list",
		"kctl kafka-streams-groups --bootstrap-server localhost:9092 --describe --all-groups --members --verbose")
}

// changeStreamsGroups adds the options that depend on the topology to groupTool.change. Internal topics are deleted only
// after the change has succeeded for all groups.
func (t groupTool) changeStreamsGroups(ctx context.Context, a *toolCall, l *admin.Client, action string, names []string) error {
	if len(names) == 0 {
		return nil
	}
	groups, err := groupops.DescribeGroups(ctx, l.OpsClient(), names)
	if err != nil {
		return err
	}
	topics, internal := map[string][]string{}, []string{}
	for _, g := range groups {
		if g.Topology == nil {
			return toolError("group %s is no longer a streams group", g.ID)
		}
		topics[g.ID] = a.values["input-topic"]
		if a.has("all-input-topics") {
			topics[g.ID] = g.Topology.Sources
		}
		internal = append(internal, slices.DeleteFunc(g.Topology.Internal, func(name string) bool {
			// A member can declare any topic as its changelog. Only the application id as a prefix
			// of the name shows that the application owns the topic.
			return !strings.HasPrefix(name, g.ID+"-") || slices.Contains(g.Topology.Missing, name)
		})...)
	}
	if internal, err = chosenInternalTopics(a, internal); err != nil {
		return err
	}
	if err := t.change(ctx, a, l, action, names, func(group string) []string { return topics[group] }); err != nil || len(internal) == 0 {
		return err
	}
	if action == "reset-offsets" && !a.has("execute") {
		a.s.Info("--execute would also delete the internal topics %s", javaList(internal))
		return nil
	}
	if err := ops.TopicErrors(l.DeleteTopics(ctx, internal...)); err != nil {
		return exit.Wrap("internal topics "+javaList(internal), err)
	}
	if !a.has("export") {
		a.print("Deletion of associated internal topics of the streams groups ('%s') was successful.", strings.Join(names, "', '"))
	}
	return nil
}

func chosenInternalTopics(a *toolCall, internal []string) ([]string, error) {
	named, all := a.values["delete-internal-topic"], a.has("delete-all-internal-topics")
	for _, name := range named {
		if !slices.Contains(internal, name) {
			return nil, toolError("%s is not among the internal topics %s", name, javaList(internal))
		}
	}
	if all {
		return internal, nil
	}
	return named, nil
}

func describeStreamsOffsets(a *toolCall, g *groupops.ConsumerGroup) {
	lines := [][]string{{"GROUP", "TOPIC", "PARTITION", "CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET", "OFFSET-LAG"}}
	for _, p := range g.Partitions {
		lines = append(lines, []string{g.ID, p.Topic, fmt.Sprint(p.Partition), numberOrDash(p.Committed), leaderEpoch(p), numberOrDash(p.End), numberOrDash(p.Lag)})
	}
	printGroupTable(a, a.verboseOnly(lines, "CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET"))
}

func describeStreamsMembers(a *toolCall, g *groupops.ConsumerGroup) {
	lines := [][]string{{
		"GROUP", "TARGET-ASSIGNMENT-EPOCH", "TOPOLOGY-EPOCH", "MEMBER", "MEMBER-PROTOCOL", "MEMBER-EPOCH", "PROCESS", "CLIENT-ID", "ASSIGNMENTS",
	}}
	for _, m := range g.Members {
		thread := cmp.Or(m.Thread, &groupops.StreamsThread{}) // the group may have become a classic one
		tasks := tasksText("", thread.Tasks)
		if a.has("verbose") {
			tasks += tasksText("TARGET-", thread.Target)
		}
		lines = append(lines, []string{
			g.ID, numberOrDash(g.TargetEpoch), fmt.Sprint(thread.TopologyEpoch), m.ID, m.Protocol, numberOrDash(m.Epoch), thread.Process, m.Client, tasks,
		})
	}
	lines = a.verboseOnly(lines, "TARGET-ASSIGNMENT-EPOCH", "TOPOLOGY-EPOCH", "MEMBER-PROTOCOL", "MEMBER-EPOCH")
	printGroupTable(a, lines)
}

// tasksText formats a member's tasks as Kafka's tool does: "ACTIVE: 0:[0,1]; 1:[0]; STANDBY: 1:[1];
// ".
func tasksText(prefix string, t groupops.StreamsTasks) string {
	var b strings.Builder
	for i, tasks := range []groupops.PartitionsByTopic{t.Active, t.Standby, t.Warmup} {
		if len(tasks) > 0 {
			b.WriteString(prefix + []string{"ACTIVE: ", "STANDBY: ", "WARMUP: "}[i])
		}
		for _, id := range slices.Sorted(maps.Keys(tasks)) {
			fmt.Fprintf(&b, "%s:%s; ", id, strings.ReplaceAll(fmt.Sprint(tasks[id]), " ", ","))
		}
	}
	return b.String()
}
