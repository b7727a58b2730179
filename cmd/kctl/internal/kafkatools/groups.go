package kafkatools

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/groupcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/partitioncmd"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func consumerGroupsAlias(*ui.Session) Alias {
	return Alias{
		name: "kafka-consumer-groups", usage: "as Kafka's tool: list, describe and delete groups, reset and delete offsets", failed: "Error: Executing consumer group command failed due to",
		options: commonOptions(
			aliasOption{"list", switchOption, "list groups"},
			aliasOption{"describe", switchOption, "describe groups"},
			aliasOption{"reset-offsets", switchOption, "move the offsets of groups"},
			aliasOption{"delete", switchOption, "delete groups"},
			aliasOption{"delete-offsets", switchOption, "delete offsets of topics"},
			aliasOption{"group", valueOption, "`GROUP`; repeatable"},
			aliasOption{"all-groups", switchOption, "all groups"},
			aliasOption{"topic", valueOption, "`TOPIC[:P,P]`; repeatable"},
			aliasOption{"all-topics", switchOption, "all topics that the group has offsets of"},
			aliasOption{"offsets", switchOption, "describe offsets (the default)"},
			aliasOption{"members", switchOption, "describe members"},
			aliasOption{"state", optionalOption, "describe the state; with --list, show it, and only groups in `STATE,STATE`"},
			aliasOption{"type", optionalOption, "with --list, show the type, and only groups of `TYPE,TYPE`"},
			aliasOption{"verbose", switchOption, "describe more"},
			aliasOption{"timeout", valueOption, "`MILLISECONDS` to wait for brokers"},
			aliasOption{"dry-run", switchOption, "only show what would be done (the default)"},
			aliasOption{"execute", switchOption, "do it"},
			aliasOption{"export", switchOption, "write the new offsets as csv"},
			aliasOption{"to-offset", valueOption, "`OFFSET` to go to"},
			aliasOption{"to-datetime", valueOption, "`TIME` to go to: YYYY-MM-DDTHH:mm:SS.sss"},
			aliasOption{"by-duration", valueOption, "`DURATION` to go back from now: PnDTnHnMnS"},
			aliasOption{"to-earliest", switchOption, "go to the start"},
			aliasOption{"to-latest", switchOption, "go to the end"},
			aliasOption{"shift-by", valueOption, "`N` records forward, or back if negative"},
			aliasOption{"from-file", valueOption, "csv `FILE` of offsets"},
			aliasOption{"to-current", switchOption, "stay"},
		),
		examples: []string{
			"kctl kafka-consumer-groups --bootstrap-server localhost:9092 --describe --group billing",
			"kctl kafka-consumer-groups --bootstrap-server localhost:9092 --group billing --topic orders --reset-offsets --to-earliest --execute",
		},
		run: runConsumerGroups,
	}
}

func runConsumerGroups(a *aliasCall) error {
	action, err := a.only("list", "describe", "reset-offsets", "delete", "delete-offsets")
	if err != nil {
		return err
	}
	if action != "list" && !a.has("group") && !a.has("all-groups") {
		return exit.Usagef("Option --%s takes one of these options: --group, --all-groups", action)
	}
	if ms, err := a.int("timeout", 1); err != nil || ms < 1 {
		return exit.Usagef("--timeout %s: want milliseconds", a.value("timeout"))
	}
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	names := slices.Clone(a.values["group"])
	if a.has("all-groups") || action == "list" {
		groups, err := groupcmd.ListGroups(ctx, l)
		if err != nil {
			return err
		}
		if action == "list" {
			listGroups(a, groups.Sorted())
			return nil
		}
		names = groups.Groups()
	}
	slices.Sort(names)
	names = slices.Compact(names)
	switch action {
	case "describe":
		return exit.Each(names, func(g string) error { return describeGroup(ctx, a, l, g) })
	case "delete":
		return deleteGroups(ctx, a, l, names)
	case "delete-offsets":
		return exit.Each(names, func(g string) error { return deleteOffsets(ctx, a, l, g) })
	}
	return resetOffsets(ctx, a, l, names)
}

func listGroups(a *aliasCall, groups []kadm.ListedGroup) {
	if !a.has("state") && !a.has("type") {
		for _, g := range groups {
			a.print("%s", g.Group)
		}
		return
	}
	states := strings.FieldsFunc(a.value("state"), func(r rune) bool { return r == ',' || r == ' ' })
	kinds := strings.FieldsFunc(a.value("type"), func(r rune) bool { return r == ',' || r == ' ' })
	lines := [][]string{{"GROUP"}}
	if a.has("type") {
		lines[0] = append(lines[0], "TYPE")
	}
	if a.has("state") {
		lines[0] = append(lines[0], "STATE")
	}
	for _, g := range groups {
		kind := cmp.Or(g.GroupType, "classic")
		if !groupcmd.IsOneOf(g.State, states) || !groupcmd.IsOneOf(kind, kinds) {
			continue
		}
		line := []string{g.Group}
		if a.has("type") {
			line = append(line, strings.ToUpper(kind[:1])+kind[1:])
		}
		if a.has("state") {
			line = append(line, g.State)
		}
		lines = append(lines, line)
	}
	printGroupTable(a, lines)
}

// printGroupTable prints columns as wide as their widest cell, at least 15 characters, as Kafka's tools do.
func printGroupTable(a *aliasCall, lines [][]string) {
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

func describeGroup(ctx context.Context, a *aliasCall, l *admin.Client, name string) error {
	groups, err := groupcmd.FullGroups(ctx, l, []string{name})
	if errors.Is(err, kerr.GroupIDNotFound) {
		a.print("\nError: Consumer group '%s' does not exist.", name)
		return nil // as Kafka's tool has it
	}
	if err != nil {
		return err
	}
	g := &groups[0]
	switch {
	case a.has("state"):
		return describeGroupState(ctx, a, l, g)
	case a.has("members"):
		noteGroupState(a, g)
		describeGroupMembers(a, g)
	default:
		noteGroupState(a, g)
		describeGroupOffsets(a, g)
	}
	return nil
}

func noteGroupState(a *aliasCall, g *groupcmd.ConsumerGroup) {
	switch g.State {
	case "Empty":
		a.s.Say("\nConsumer group '%s' has no active members.", g.ID)
	case "Dead":
		a.s.Say("\nConsumer group '%s' does not exist.", g.ID)
	case "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling":
		a.s.Say("\nWarning: Consumer group '%s' is rebalancing.", g.ID)
	}
}

func dash(n *int64) string {
	if n == nil {
		return "-"
	}
	return fmt.Sprint(*n)
}

func describeGroupOffsets(a *aliasCall, g *groupcmd.ConsumerGroup) {
	if len(g.Partitions) == 0 && len(g.Members) == 0 {
		return
	}
	member := map[string]groupcmd.GroupMember{}
	for _, m := range g.Members {
		member[m.ID] = m
	}
	head := []string{"GROUP", "TOPIC", "PARTITION"}
	if a.has("verbose") {
		head = append(head, "LEADER-EPOCH")
	}
	lines := [][]string{append(head, "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", "CONSUMER-ID", "HOST", "CLIENT-ID")}
	idle := map[string]bool{}
	for _, m := range g.Members {
		idle[m.ID] = true
	}
	for _, p := range g.Partitions {
		if p.Committed == nil { // scripts parse this table, so it stays as Kafka's: no lag without an offset
			if p.Lag = nil; p.Member == nil {
				continue
			}
		}
		line := []string{g.ID, p.Topic, fmt.Sprint(p.Partition)}
		if a.has("verbose") {
			epoch := "-"
			if p.LeaderEpoch >= 0 {
				epoch = fmt.Sprint(p.LeaderEpoch)
			}
			line = append(line, epoch)
		}
		line = append(line, dash(p.Committed), dash(p.End), dash(p.Lag))
		if p.Member == nil {
			line = append(line, "-", "-", "-")
		} else {
			m := member[*p.Member]
			delete(idle, m.ID)
			line = append(line, m.ID, "/"+m.Host, m.Client)
		}
		lines = append(lines, line)
	}
	for _, m := range g.Members {
		if idle[m.ID] {
			line := []string{g.ID, "-", "-"}
			if a.has("verbose") {
				line = append(line, "-")
			}
			lines = append(lines, append(line, "-", "-", "-", m.ID, "/"+m.Host, m.Client))
		}
	}
	a.print("")
	printGroupTable(a, lines)
}

func describeGroupMembers(a *aliasCall, g *groupcmd.ConsumerGroup) {
	if len(g.Members) == 0 {
		return
	}
	static := slices.ContainsFunc(g.Members, func(m groupcmd.GroupMember) bool { return m.Instance != nil })
	head := []string{"GROUP", "CONSUMER-ID"}
	if static {
		head = append(head, "GROUP-INSTANCE-ID")
	}
	head = append(head, "HOST", "CLIENT-ID", "#PARTITIONS")
	if a.has("verbose") {
		head = append(head, "CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT")
	}
	lines := [][]string{head}
	for _, m := range g.Members {
		line := []string{g.ID, m.ID}
		if static {
			line = append(line, cmp.Or(output.OrEmpty(m.Instance), "-"))
		}
		line = append(line, "/"+m.Host, m.Client, fmt.Sprint(len(m.Assigned)))
		if a.has("verbose") {
			line = append(line, "-", cmp.Or(strings.ReplaceAll(m.PartitionsText(), " ", ";"), "-"), "-", "-")
		}
		lines = append(lines, line)
	}
	a.print("")
	printGroupTable(a, lines)
}

func describeGroupState(ctx context.Context, a *aliasCall, l *admin.Client, g *groupcmd.ConsumerGroup) error {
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
	noteGroupState(a, g)
	a.print("")
	printGroupTable(a, [][]string{
		{"GROUP", "COORDINATOR (ID)", "ASSIGNMENT-STRATEGY", "STATE", "#MEMBERS"},
		{g.ID, coordinator, cmp.Or(g.Assignor, "-"), g.State, fmt.Sprint(len(g.Members))},
	})
	return nil
}

func deleteGroups(ctx context.Context, a *aliasCall, l *admin.Client, names []string) error {
	resp, requestErr := l.Admin.DeleteGroups(ctx, names...)
	var done []string
	var failed []string
	for _, n := range names {
		r, ok := resp[n]
		if err := exit.ItemError(ok, r.Err, requestErr); err != nil {
			failed = append(failed, fmt.Sprintf("* Group '%s' could not be deleted due to: %s", n, kafkaText(err)))
		} else {
			done = append(done, "'"+n+"'")
		}
	}
	if len(failed) == 0 {
		a.print("Deletion of requested consumer groups (%s) was successful.", strings.Join(done, ", "))
		return nil
	}
	text := "Deletion of some consumer groups failed:\n" + strings.Join(failed, "\n")
	if len(done) > 0 {
		text += fmt.Sprintf("\nThese consumer groups were deleted successfully: %s", strings.Join(done, ", "))
	}
	return errors.New(text)
}

func deleteOffsets(ctx context.Context, a *aliasCall, l *admin.Client, group string) error {
	only, err := admin.ParseTopicPartitions(a.values["topic"])
	if err != nil {
		return err
	}
	if len(only) == 0 {
		return exit.Usagef("Option --delete-offsets takes one of these options: --topic")
	}
	rows, err := partitioncmd.ChosenPartitions(ctx, l, only)
	if err != nil {
		return err
	}
	set := kadm.TopicsSet{}
	for _, r := range rows {
		set.Add(r.Topic, r.Partition)
	}
	resp, err := l.Admin.DeleteOffsets(ctx, group, set)
	if err != nil {
		return err
	}
	failed := resp.Error()
	if failed == nil {
		a.print("Request succeeded for deleting offsets from group %s.", group)
	} else {
		a.print("Encountered some partition level error, see the follow-up details:")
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
	printGroupTable(a, lines)
	return failed
}

func resetOffsets(ctx context.Context, a *aliasCall, l *admin.Client, names []string) error {
	target, err := resetTarget(a)
	if err != nil {
		return err
	}
	if !a.has("topic") && !a.has("all-topics") && !a.has("from-file") {
		return exit.Usagef("Option --reset-offsets takes one of these options: --topic, --all-topics, --from-file")
	}
	only, err := admin.ParseTopicPartitions(a.values["topic"])
	if err != nil {
		return err
	}
	if !a.has("execute") && !a.has("dry-run") && !a.has("export") {
		a.s.Say("WARN: No action will be performed as the --execute option is missing. In a future major release, the default behavior of this command will be to prompt the user before executing the reset rather than doing a dry run. You should add the --dry-run option explicitly if you are scripting this command and want to keep the current default behavior without prompting.")
	}
	if a.has("execute") && a.has("dry-run") {
		return exit.Usagef("Option --reset-offsets only accepts one of --execute and --dry-run")
	}
	all, err := planResets(ctx, a, l, names, groupcmd.Reset{Target: target, Only: only, AllowNew: true})
	if err != nil {
		return err
	}
	for _, m := range all {
		if m.Note != "" {
			a.s.Say("WARN: group %s, %s: %s", m.Group, m, m.Note)
		}
	}
	if a.has("execute") {
		err = groupcmd.CommitMoves(ctx, l, all)
		all = slices.DeleteFunc(all, func(m groupcmd.OffsetMove) bool { return m.Status == "failed" })
	}
	if a.has("export") {
		return exit.AllOf(err, exportMoves(a, all, len(names) > 1 || a.has("all-groups")))
	}
	a.print("")
	lines := [][]string{{"GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"}}
	for _, m := range all {
		lines = append(lines, []string{m.Group, m.Topic, fmt.Sprint(m.Partition), fmt.Sprint(m.To)})
	}
	printGroupTable(a, lines)
	return err
}

// planResets plans for all groups before any is changed.
func planResets(ctx context.Context, a *aliasCall, l *admin.Client, names []string, r groupcmd.Reset) (all []groupcmd.OffsetMove, err error) {
	var file groupcmd.OffsetsFile
	if a.has("from-file") {
		if file, err = groupcmd.ReadOffsets(a.s, a.value("from-file")); err != nil {
			return nil, err
		}
		if names, err = groupsInFile(a, file, names); err != nil {
			return nil, err
		}
	}
	if err := exit.Each(names, func(group string) error { return refuseActive(ctx, a, l, group) }); err != nil {
		return nil, err
	}
	if file != nil {
		return groupcmd.PlanImport(ctx, l, file, names)
	}
	for _, r.Group = range names {
		moves, err := groupcmd.PlanReset(ctx, l, r)
		if err != nil {
			return nil, exit.About("group "+r.Group, err)
		}
		all = append(all, moves...)
	}
	return all, nil
}

// groupsInFile chooses the groups that a file resets. Unlike group import, Kafka's tool never copies between groups.
func groupsInFile(a *aliasCall, file groupcmd.OffsetsFile, names []string) ([]string, error) {
	switch {
	case file[""] != nil && (len(names) != 1 || len(file) > 1):
		return nil, toolError("line %d of %s names no group; such a file resets exactly one --group", file[""][0].Line, a.value("from-file"))
	case file[""] != nil:
		return names, nil
	case a.has("all-groups"):
		return slices.Sorted(maps.Keys(file)), nil // including deleted groups, which a restore brings back
	}
	return names, exit.Each(names, func(group string) error {
		if file[group] == nil {
			return toolError("%s has no offsets of group %s", a.value("from-file"), group)
		}
		return nil
	})
}

// refuseActive refuses a group with members, as Kafka's tool does before it asks for anything.
func refuseActive(ctx context.Context, a *aliasCall, l *admin.Client, group string) error {
	groups, err := groupcmd.DescribeGroups(ctx, l, []string{group})
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil // it is made by its first offset
	}
	if err == nil && groups[0].State != "Empty" && groups[0].State != "Dead" {
		err = toolError("Assignments can only be reset if the group '%s' is inactive, but the current state is %s.", group, groups[0].State)
	}
	return err
}

func resetTarget(a *aliasCall) (string, error) {
	action, err := a.only("to-offset", "to-datetime", "by-duration", "to-earliest", "to-latest", "shift-by", "from-file", "to-current")
	if err != nil {
		return "", exit.Usagef("Option --reset-offsets takes one of these options: --to-offset, --to-datetime, --by-duration, --to-earliest, --to-latest, --shift-by, --from-file, --to-current")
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
			return "", exit.Usagef("--to-offset %s: want an offset", v)
		}
		return v, nil
	case "shift-by":
		n, err := strconv.ParseInt(v, 10, 64)
		if err != nil {
			return "", exit.Usagef("--shift-by %s: want a number", v)
		}
		return fmt.Sprintf("%+d", n), nil
	case "by-duration":
		d, err := isoDuration(v)
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("@%d", a.s.Now().Add(-d).UnixMilli()), nil
	}
	for _, layout := range []string{"2006-01-02T15:04:05.000", "2006-01-02T15:04:05.000Z07:00", "2006-01-02T15:04:05.000Z0700", "2006-01-02T15:04:05", time.RFC3339, "2006-01-02T15:04", "2006-01-02"} {
		if t, err := time.Parse(layout, v); err == nil { // without a zone, UTC
			return fmt.Sprintf("@%d", t.UnixMilli()), nil
		}
	}
	return "", exit.Usagef("--to-datetime %s: want YYYY-MM-DDTHH:mm:SS.sss", v)
}

// isoDuration reads PnDTnHnMnS.
func isoDuration(s string) (time.Duration, error) {
	bad := exit.Usagef("%q is no duration such as P1DT2H30M", s)
	rest, ok := strings.CutPrefix(strings.ToUpper(s), "P")
	if !ok || rest == "" {
		return 0, bad
	}
	units := map[byte]time.Duration{'D': 24 * time.Hour}
	var total time.Duration
	for rest != "" {
		if rest[0] == 'T' {
			units = map[byte]time.Duration{'H': time.Hour, 'M': time.Minute, 'S': time.Second}
			if rest = rest[1:]; rest == "" {
				return 0, bad
			}
		}
		i := strings.IndexFunc(rest, func(r rune) bool { return (r < '0' || r > '9') && r != '.' })
		if i <= 0 || units[rest[i]] == 0 {
			return 0, bad
		}
		n, err := strconv.ParseFloat(rest[:i], 64)
		if err != nil {
			return 0, bad
		}
		total += time.Duration(n * float64(units[rest[i]]))
		rest = rest[i+1:]
	}
	return total, nil
}

func exportMoves(a *aliasCall, moves []groupcmd.OffsetMove, groups bool) error {
	w := csv.NewWriter(a.s.Out)
	for _, m := range moves {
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
