package kafkatools

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/offsetsfile"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/util/timeparse"
)

func (t groupTool) resetOffsets(ctx context.Context, a *toolCall, l *admin.Client, names []string, topics topicChoice) error {
	target, err := a.resetTarget()
	if err != nil {
		return err
	}
	if !a.has("execute") && !a.has("dry-run") && !a.has("export") {
		a.s.Info("WARN: No action will be performed as the --execute option is missing. In a future major release, " +
			"the default behavior of this command will be to prompt the user before executing the reset rather than doing a dry run. " +
			"You should add the --dry-run option explicitly if you are scripting this command and want to keep " +
			"the current default behavior without prompting.")
	}
	several := len(names) > 1 || a.has("all-groups")
	var file groupops.OffsetsFile
	if a.has("from-file") {
		if file, err = offsetsfile.Read(a.s, a.value("from-file")); err != nil {
			return err
		}
		if names, err = groupsInFile(a, file, names); err != nil {
			return err
		}
		file.WarnOfOtherGroups(l.OpsClient(), names)
	}
	var idle []string // like Kafka's tool, skip the active groups and reset the others
	skipped := exit.ForEach(names, func(group string) error {
		err := requireInactiveGroup(ctx, a, l, group)
		if err == nil {
			idle = append(idle, group)
		}
		return err
	})
	if len(idle) == 0 && skipped != nil {
		return skipped
	}
	var all []groupops.OffsetChange
	if file != nil {
		all, err = groupops.PlanOffsetImport(ctx, l.OpsClient(), file, idle)
	} else {
		all, err = t.planResets(ctx, a, l, idle, target, topics)
	}
	if err == nil {
		err = t.applyResets(ctx, a, l, all, several)
	}
	return exit.Join(skipped, err)
}

// applyResets commits the new offsets if --execute is given, and prints them.
func (t groupTool) applyResets(ctx context.Context, a *toolCall, l *admin.Client, all []groupops.OffsetChange,
	severalGroups bool,
) (err error) {
	if t.kind == groupops.TypeShare {
		groupops.MarkAsShareGroup(all)
	}
	for _, m := range all {
		if m.Note != "" {
			a.s.Info("WARN: group %s, %s: %s", m.Group, m, m.Note)
		}
	}
	if a.has("execute") {
		err = groupops.CommitOffsets(ctx, l.OpsClient(), all)
		all = slices.DeleteFunc(all, func(m groupops.OffsetChange) bool { return m.Status == "failed" })
	}
	if a.has("export") {
		return exit.Join(err, exportOffsets(a, all, severalGroups))
	}
	a.print("")
	lines := [][]string{{"GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"}}
	for _, m := range all {
		lines = append(lines, []string{m.Group, m.Topic, fmt.Sprint(m.Partition), fmt.Sprint(m.To)})
	}
	printGroupTable(a, lines)
	return err
}

// planResets plans the offset resets of all groups, so that errors show before any group is
// changed.
func (t groupTool) planResets(
	ctx context.Context, a *toolCall, l *admin.Client, names []string, target string, topics topicChoice,
) (all []groupops.OffsetChange, err error) {
	r := groupops.ResetRequest{Target: target, AllowNew: true}
	for _, r.Group = range names {
		r.Only, err = admin.ParseTopicPartitions(topics(r.Group))
		if err == nil && a.hasAny("all-topics all-input-topics") {
			r.Only, err = t.committedPartitions(ctx, l, r.Group, r.Only)
		}
		if err != nil {
			return nil, err
		}
		if len(r.Only) == 0 {
			a.s.Warn("group %s has no offsets to reset; specify the topics to reset by name", r.Group)
			continue
		}
		changes, err := groupops.PlanReset(ctx, l.OpsClient(), r)
		if err != nil {
			return nil, exit.Wrap("group "+r.Group, err)
		}
		all = append(all, changes...)
	}
	return all, nil
}

// committedPartitions returns what "all topics" means in Kafka's tools: the partitions in which a
// group has an offset, or whole topics for a share group. For other group types, a non-empty map
// some limits the result to its topics.
func (t groupTool) committedPartitions(ctx context.Context, l *admin.Client, group string, some map[string][]int32,
) (map[string][]int32, error) {
	have, err := groupops.CommittedOffsets(ctx, l.OpsClient(), group)
	only := map[string][]int32{}
	for tp := range have {
		_, wanted := some[tp.Topic]
		if t.kind == groupops.TypeShare {
			only[tp.Topic] = nil
		} else if wanted || len(some) == 0 {
			only[tp.Topic] = append(only[tp.Topic], tp.Partition)
		}
	}
	return only, err
}

// groupsInFile returns the groups that an offsets file resets. Unlike `kctl group import`, Kafka's
// tool never copies offsets between groups.
func groupsInFile(a *toolCall, file groupops.OffsetsFile, names []string) ([]string, error) {
	switch {
	case file[""] != nil && (len(names) != 1 || len(file) > 1):
		return nil, toolError("line %d of %s does not specify a group; a file without groups requires exactly one --group",
			file[""][0].Line, a.value("from-file"))
	case file[""] != nil:
		return names, nil
	case a.has("all-groups"):
		return slices.Sorted(maps.Keys(file)), nil // including deleted groups, which a restore brings back
	}
	return names, exit.ForEach(names, func(group string) error {
		if file[group] == nil {
			return toolError("%s contains no offsets for group %s", a.value("from-file"), group)
		}
		return nil
	})
}

// requireInactiveGroup returns an error for a group that has members. Kafka's tool also makes this
// check first.
func requireInactiveGroup(ctx context.Context, a *toolCall, l *admin.Client, group string) error {
	groups, err := groupops.DescribeGroups(ctx, l.OpsClient(), []string{group})
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil // the first commit creates the group
	}
	if err == nil && groups[0].State != "Empty" && groups[0].State != "Dead" {
		err = toolError("Assignments can only be reset if the group '%s' is inactive, but the current state is %s.", group, groups[0].State)
	}
	return err
}

func (a *toolCall) resetTarget() (string, error) {
	action, err := a.exactlyOneOf("to-offset", "to-datetime", "by-duration", "to-earliest", "to-latest", "shift-by", "from-file", "to-current")
	if err != nil {
		return "", exit.Usagef("Option --reset-offsets takes one of these options: " +
			"--to-offset, --to-datetime, --by-duration, --to-earliest, --to-latest, --shift-by, --from-file, --to-current")
	}
	v := a.value(action)
	switch action {
	case "to-earliest":
		return "start", nil
	case "to-latest":
		return "end", nil
	case "to-current":
		return "current", nil
	case "from-file":
		return "", nil
	case "to-offset":
		if n, err := strconv.ParseInt(v, 10, 64); err != nil || n < 0 {
			return "", exit.Usagef("--to-offset %s: expected an offset", v)
		}
		return v, nil
	case "shift-by":
		n, err := strconv.ParseInt(v, 10, 64)
		if err != nil {
			return "", exit.Usagef("--shift-by %s: expected a number", v)
		}
		return fmt.Sprintf("%+d", n), nil
	case "by-duration":
		d, err := units.ParseISODuration(v)
		if err != nil {
			return "", err
		}
		return ops.TimePosition(a.s.Now().Add(-d)), nil // @-N would count from now
	}
	t, err := timeparse.Date(v)
	if err != nil {
		return "", exit.Usagef("--to-datetime %s: expected YYYY-MM-DDTHH:mm:SS.sss, in UTC or with an offset such as +01:00", v)
	}
	return ops.TimePosition(t), nil
}

func exportOffsets(a *toolCall, changes []groupops.OffsetChange, groups bool) error {
	w := csv.NewWriter(a.s.Out)
	for _, m := range changes {
		row := []string{m.Topic, fmt.Sprint(m.Partition), fmt.Sprint(m.To)}
		if groups {
			row = append([]string{m.Group}, row...)
		}
		if err := w.Write(row); err != nil {
			return err
		}
	}
	w.Flush()
	return w.Error()
}
