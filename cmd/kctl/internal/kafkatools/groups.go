package kafkatools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

// groupTool holds what differs between kafka-consumer-groups, kafka-share-groups and
// kafka-streams-groups.
type groupTool struct {
	kind             string
	assignor         string // heading of the assignor column; empty: no such column
	offsets, members func(*toolCall, *groupops.ConsumerGroup)
}

var topicOptions = []toolOption{
	{"topic", valueOption, "`TOPIC[:P,P]`; repeatable"},
	{"all-topics", switchOption, "all topics for which the group has committed offsets"},
}

func (t groupTool) build(own []toolOption, examples ...string) Tool {
	return Tool{
		name: "kafka-" + t.kind + "-groups", usage: "list, describe and delete " + t.kind + " groups, and reset or " +
			"delete their offsets (Kafka-compatible)",
		errorPrefix: "Error: Executing " + t.kind + " group command failed due to", examples: examples, run: t.run,
		options: append(commonOptions(
			toolOption{"list", switchOption, "list groups"},
			toolOption{"describe", switchOption, "describe groups"},
			toolOption{"reset-offsets", switchOption, "reset group offsets"},
			toolOption{"delete", switchOption, "delete groups"},
			toolOption{"delete-offsets", switchOption, "delete a group's offsets for topics"},
			toolOption{"group", valueOption, "`GROUP`; repeatable"},
			toolOption{"all-groups", switchOption, "all groups"},
			toolOption{"offsets", switchOption, "describe offsets (the default)"},
			toolOption{"members", switchOption, "describe members"},
			toolOption{"state", optionalOption, "describe the group state; with --list, show the state and " +
				"optionally filter by `STATE,STATE`"},
			toolOption{"type", optionalOption, "with --list, show the group type and optionally filter by `TYPE,TYPE`"},
			toolOption{"verbose", switchOption, "show more details"},
			toolOption{"timeout", valueOption, "`MILLISECONDS` to wait for brokers"},
			toolOption{"dry-run", switchOption, "only show what would be done (the default)"},
			toolOption{"execute", switchOption, "apply the changes"},
			toolOption{"export", switchOption, "export the new offsets as CSV"},
			toolOption{"to-offset", valueOption, "reset to `OFFSET`"},
			toolOption{"to-datetime", valueOption, "reset to `TIME`: YYYY-MM-DDTHH:mm:SS.sss"},
			toolOption{"by-duration", valueOption, "reset to `DURATION` before now: PnDTnHnMnS"},
			toolOption{"to-earliest", switchOption, "reset to the earliest offset"},
			toolOption{"to-latest", switchOption, "reset to the latest offset"},
			toolOption{"shift-by", valueOption, "shift offsets by `N`, which can be negative"},
			toolOption{"from-file", valueOption, "reset to the offsets in a CSV `FILE`"},
			toolOption{"to-current", switchOption, "stay"},
		), own...),
	}
}

func (t groupTool) run(a *toolCall) error {
	action := a.action
	if action == "validate-regex" {
		validateRegex(a, a.value(action))
		return nil
	}
	if action == "describe" && a.value("state") != "" {
		a.s.Warn("the value of --state has no effect with --describe")
	}
	if ms, err := a.int("timeout", 1); err != nil || ms < 1 {
		return exit.Usagef("--timeout %s: expected milliseconds", a.value("timeout"))
	}
	if ms := a.value("timeout"); ms != "" {
		a.setFlag("timeout", ms+"ms")
	}
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	names := slices.Clone(a.values["group"])
	if a.has("all-groups") || action == "list" {
		groups, err := groupops.ListGroups(ctx, l.OpsClient())
		if err != nil {
			return err
		}
		maps.DeleteFunc(groups, t.isForOtherTool)
		if action == "list" {
			return listGroups(a, groups.Sorted())
		}
		names = groups.Groups()
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if t.kind != groupops.TypeConsumer {
		if err := groupops.RequireType(ctx, l.OpsClient(), t.kind, names); err != nil {
			return err
		}
	}
	switch {
	case action == "describe":
		return exit.ForEach(names, func(g string) error { return t.describe(ctx, a, l, g) })
	case t.kind == groupops.TypeStreams:
		return t.changeStreamsGroups(ctx, a, l, action, names)
	}
	return t.change(ctx, a, l, action, names, func(string) []string { return a.values["topic"] })
}

// topicChoice returns the TOPIC[:P,P] arguments for a group.
type topicChoice func(group string) []string

func (t groupTool) change(ctx context.Context, a *toolCall, l *admin.Client, action string, names []string, topics topicChoice) error {
	switch action {
	case "delete":
		return t.deleteGroups(ctx, a, l, names)
	case "delete-offsets":
		return exit.ForEach(names, func(g string) error { return t.deleteOffsets(ctx, a, l, g, topics(g)) })
	}
	return t.resetOffsets(ctx, a, l, names, topics)
}

// isForOtherTool reports whether a group has a type that another of Kafka's group tools handles.
func (t groupTool) isForOtherTool(_ string, g kadm.ListedGroup) bool {
	kind := groupops.TypeOf(g)
	return kind != t.kind && (kind != groupops.TypeClassic || t.kind != groupops.TypeConsumer)
}

func capitalized(word string) string { return strings.ToUpper(word[:1]) + word[1:] }

const groupStates nameList = "Assigning CompletingRebalance Dead Empty NotReady PreparingRebalance Reconciling Stable"

// groupFilter parses and validates --state or --type. A misspelled value would otherwise look as if
// no group matched.
func groupFilter(a *toolCall, option string, valid []string) ([]string, error) {
	values := strings.Fields(strings.ReplaceAll(a.value(option), ",", " "))
	for _, v := range values {
		if !groupops.IsOneOf(v, valid) {
			return nil, exit.Usagef("Invalid %s '%s'. Valid are: %s", option, v, strings.Join(valid, ", "))
		}
	}
	return values, nil
}

func listGroups(a *toolCall, groups []kadm.ListedGroup) error {
	if !a.has("state") && !a.has("type") {
		for _, g := range groups {
			a.print("%s", g.Group)
		}
		return nil
	}
	states, errStates := groupFilter(a, "state", groupStates.list())
	kinds, errKinds := groupFilter(a, "type", groupops.Types)
	if err := cmp.Or(errStates, errKinds); err != nil {
		return err
	}
	lines := [][]string{{"GROUP"}}
	if a.has("type") {
		lines[0] = append(lines[0], "TYPE")
	}
	if a.has("state") {
		lines[0] = append(lines[0], "STATE")
	}
	for _, g := range groups {
		kind := groupops.TypeOf(g)
		if !groupops.IsOneOf(g.State, states) || !groupops.IsOneOf(kind, kinds) {
			continue
		}
		line := []string{g.Group}
		if a.has("type") {
			line = append(line, capitalized(kind))
		}
		if a.has("state") {
			line = append(line, g.State)
		}
		lines = append(lines, line)
	}
	printGroupTable(a, lines)
	return nil
}

// printGroupTable prints columns as wide as their widest cell, at least 15 characters, as Kafka's tools do.
func printGroupTable(a *toolCall, lines [][]string) {
	widths := map[int]int{}
	for _, l := range lines {
		for i, cell := range l {
			widths[i] = max(widths[i], len(cell), 10)
		}
	}
	for _, l := range lines {
		var b strings.Builder
		for i, cell := range l {
			if i > 0 {
				b.WriteByte(' ')
			}
			if i == len(l)-1 {
				b.WriteString(cell)
			} else {
				fmt.Fprintf(&b, "%-*s", widths[i], cell)
			}
		}
		a.print("%s", b.String())
	}
}

// withoutColumns removes columns by their headings.
func withoutColumns(lines [][]string, headings ...string) [][]string {
	for _, heading := range headings {
		if column := slices.Index(lines[0], heading); column >= 0 {
			for i := range lines {
				lines[i] = slices.Delete(lines[i], column, column+1)
			}
		}
	}
	return lines
}

// verboseOnly removes the columns with the given headings, unless --verbose is given.
func (a *toolCall) verboseOnly(lines [][]string, headings ...string) [][]string {
	if a.has("verbose") {
		return lines
	}
	return withoutColumns(lines, headings...)
}

func leaderEpoch(p groupops.GroupPartition) string {
	if p.LeaderEpoch < 0 {
		return "-"
	}
	return fmt.Sprint(p.LeaderEpoch)
}

func assignmentText(p groupops.PartitionsByTopic) string {
	return cmp.Or(strings.ReplaceAll(groupops.FormatPartitions(p), " ", ";"), "-")
}

func (t groupTool) describe(ctx context.Context, a *toolCall, l *admin.Client, name string) error {
	groups, err := groupops.DescribeWithLag(ctx, l.OpsClient(), []string{name})
	if errors.Is(err, kerr.GroupIDNotFound) {
		a.print("\nError: %s group '%s' does not exist.", capitalized(t.kind), name)
		return nil // Kafka's tool also succeeds
	}
	if err != nil {
		return err
	}
	g := &groups[0]
	t.warnOfGroupState(a, g)
	switch {
	case a.has("state"):
		return t.describeState(ctx, a, l, g)
	case !a.has("members"):
		t.offsets(a, g)
	case len(g.Members) > 0:
		t.members(a, g)
	}
	return nil
}

func (t groupTool) warnOfGroupState(a *toolCall, g *groupops.ConsumerGroup) {
	switch g.State {
	case "Empty":
		a.s.Info("\n%s group '%s' has no active members.", capitalized(t.kind), g.ID)
	case "Dead":
		a.s.Info("\n%s group '%s' does not exist.", capitalized(t.kind), g.ID)
	case "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling":
		a.s.Info("\nWarning: %s group '%s' is rebalancing.", capitalized(t.kind), g.ID)
	}
}

func numberOrDash[T int32 | int64](n *T) string {
	if n == nil {
		return "-"
	}
	return fmt.Sprint(*n)
}

func (t groupTool) describeState(ctx context.Context, a *toolCall, l *admin.Client, g *groupops.ConsumerGroup) error {
	resp, err := l.Admin.ListBrokers(ctx)
	if err != nil {
		return err
	}
	coordinator := fmt.Sprintf("(%d)", g.Coordinator)
	for _, b := range resp {
		if b.NodeID == g.Coordinator {
			coordinator = fmt.Sprintf("%s:%d (%d)", b.Host, b.Port, b.NodeID)
		}
	}
	lines := [][]string{
		{"GROUP", "COORDINATOR (ID)", t.assignor, "STATE", "GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH", "#MEMBERS"},
		{
			g.ID, coordinator, cmp.Or(g.Assignor, "-"), g.State, numberOrDash(g.Epoch), numberOrDash(g.TargetEpoch),
			fmt.Sprint(len(g.Members)),
		},
	}
	if t.kind == groupops.TypeShare {
		lines[0][5] = "ASSIGNMENT-EPOCH"
	}
	if t.kind != groupops.TypeStreams {
		a.print("")
	}
	lines = a.verboseOnly(withoutColumns(lines, ""), "GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH", "ASSIGNMENT-EPOCH")
	printGroupTable(a, lines)
	return nil
}

func (t groupTool) deleteGroups(ctx context.Context, a *toolCall, l *admin.Client, names []string) error {
	outcomes := groupops.Delete(ctx, l.OpsClient(), names...)
	var done []string
	var failed []string
	for _, n := range names {
		if err := outcomes[n]; err != nil {
			failed = append(failed, fmt.Sprintf("* Group '%s' could not be deleted due to: %s", n, kafkaText(err)))
		} else {
			done = append(done, "'"+n+"'")
		}
	}
	if len(failed) == 0 {
		a.print("Deletion of requested %s groups (%s) was successful.", t.kind, strings.Join(done, ", "))
		return nil
	}
	text := "Deletion of some " + t.kind + " groups failed:\n" + strings.Join(failed, "\n")
	if len(done) > 0 {
		text += fmt.Sprintf("\nThese %s groups were deleted successfully: %s", t.kind, strings.Join(done, ", "))
	}
	return errors.New(text)
}

func (t groupTool) deleteOffsets(ctx context.Context, a *toolCall, l *admin.Client, group string, topics []string) error {
	only, err := admin.ParseTopicPartitions(topics)
	if err := cmp.Or(err, groupops.CheckShareOffsetDeletion(ctx, l.OpsClient(), group, only)); err != nil {
		return err
	}
	if len(only) == 0 { // that would select all
		return toolError("group %s has no input topics", group)
	}
	rows, err := partitionops.SelectPartitions(ctx, l.OpsClient(), only)
	if err != nil {
		return err
	}
	set := kadm.TopicsSet{}
	for _, r := range rows {
		set.Add(r.Topic, r.Partition)
	}
	resp, err := groupops.DeleteOffsets(ctx, l.OpsClient(), group, set)
	if err != nil {
		return err
	}
	failed := resp.Error()
	if failed != nil {
		a.print("Encountered some partition level error, see the follow-up details:")
	} else if t.kind != groupops.TypeShare {
		a.print("Request succeeded for deleting offsets from group %s.", group)
	}
	a.print("")
	lines := [][]string{{"TOPIC", "PARTITION", "STATUS"}}
	for _, r := range rows {
		word := "Successful"
		if err := resp[r.Topic][r.Partition]; err != nil {
			word = "Error: " + kafkaText(err)
		}
		lines = append(lines, []string{r.Topic, fmt.Sprint(r.Partition), word})
	}
	if t.kind == groupops.TypeShare {
		lines = slices.CompactFunc(withoutColumns(lines, "PARTITION"), slices.Equal)
	}
	printGroupTable(a, lines)
	return failed
}
