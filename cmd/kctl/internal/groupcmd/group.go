// Package groupcmd implements `kctl group` and `kctl share-group`, which show the members and lag
// of groups, and reset, export, import and delete their offsets. The logic is in package groupops.
// This package also has the worker of `kctl share-group work`, which runs a program for each
// record.
package groupcmd

import (
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "group",
		Usage: "inspect and delete groups of any type; reset, export and import their offsets",
		Subcommands: []*cli.Command{
			groupListCommand(s),
			groupDescribeCommand(s),
			groupMembersCommand(s),
			groupWatchCommand(s),
			groupWaitCommand(s),
			groupResetCommand(s),
			groupExportCommand(s),
			groupImportCommand(s),
			groupDismissLossCommand(s),
			groupDeleteCommand(s),
			groupDeleteOffsetsCommand(s),
		},
	}
}

func warnOfUnmeasured(s *ui.Session, groups []groupops.ConsumerGroup) {
	for _, g := range groups {
		if g.CountUnknownLagPartitions() > 0 {
			s.Warn("the lag of group %s excludes %s", g.ID, g.DescribeUnknownLag())
		}
	}
}

// groupColumns are the columns of a list of groups. Scripts read columns by position, so the
// explanation, which contains spaces, comes last.
func groupColumns() []output.Column[groupops.ConsumerGroup] {
	return append(append(stateColumns(), diagnosisColumns()...), diagnosisMissingColumn())
}

func diagnosisColumns() []output.Column[groupops.ConsumerGroup] {
	return []output.Column[groupops.ConsumerGroup]{
		{
			Key: "progress", Doc: "the group's progress: up-to-date, keeps-up, catching-up, behind, no-members, " +
				"expiring, unknown, falling-behind, throttled, stuck, rebalancing, held, will-lose or lost; for a " +
				"share group also waiting, working, window-full, locks-expire, compacted, no-dead-letters, failing " +
				"or gave-up",
			Value: func(g groupops.ConsumerGroup) any { return string(g.Diagnosis[0].Reason) },
		},
		{
			Key: "why", Wide: true, Doc: "one-sentence explanation of the group's progress",
			Value: func(g groupops.ConsumerGroup) any { return g.Diagnosis[0].Text },
		},
	}
}

func diagnosisMissingColumn() output.Column[groupops.ConsumerGroup] {
	return output.Column[groupops.ConsumerGroup]{
		Key: "why_missing", Head: "-",
		Doc:   "why progress is based only on lag and membership; null if the coordinator's diagnosis is available",
		Value: func(g groupops.ConsumerGroup) any { return output.NilIfEmpty(g.DiagnosisMissing) },
	}
}

func stateColumns() []output.Column[groupops.ConsumerGroup] {
	return []output.Column[groupops.ConsumerGroup]{
		{Key: "group", Doc: "the group", Value: func(g groupops.ConsumerGroup) any { return g.ID }},
		{
			Key: "type", Doc: "classic, consumer (KIP-848), share or streams; null if the broker is too old to report the type",
			Value: func(g groupops.ConsumerGroup) any { return output.NilIfEmpty(g.Kind) },
		},
		{
			Key:   "state",
			Doc:   "group state: Empty, PreparingRebalance, CompletingRebalance, Stable, Dead, Assigning, Reconciling, NotReady",
			Value: func(g groupops.ConsumerGroup) any { return g.State },
		},
		{
			Key: "members", Right: true, Doc: "number of members",
			Value: func(g groupops.ConsumerGroup) any { return len(g.Members) },
		},
		{
			Key: "topics", Right: true, Doc: "topics with a committed offset or an assignment",
			Value: func(g groupops.ConsumerGroup) any { return g.Topics },
		},
		{
			Key: "lag", Right: true,
			Doc: "total lag, excluding changelog topics; for a partition without a committed offset, lag is measured " +
				"from the log start offset; null if unknown",
			Value: func(g groupops.ConsumerGroup) any { return g.Lag() },
			Text:  func(g groupops.ConsumerGroup) string { return countOrNothing(g.Lag()) },
		},
		{
			Key: "time_lag_seconds", Head: "TIME LAG", Right: true,
			Doc:   "age of the oldest unconsumed record; 0 if there is no lag; null if unknown",
			Value: func(g groupops.ConsumerGroup) any { return g.TimeLag() },
			Text:  func(g groupops.ConsumerGroup) string { return output.FormatSeconds(g.TimeLag()) },
		},
		{
			Key: "protocol_type", Wide: true, Doc: "the group's protocol type: consumer, connect, ...",
			Value: func(g groupops.ConsumerGroup) any { return g.ProtocolType },
		},
		{
			Key: "assignor", Wide: true, Doc: "the partition assignor; null if the group has no members",
			Value: func(g groupops.ConsumerGroup) any { return output.NilIfEmpty(g.Assignor) },
		},
		{
			Key: "coordinator", Right: true, Doc: "the id of the coordinator broker",
			Value: func(g groupops.ConsumerGroup) any { return g.Coordinator },
		},
	}
}

func countOrNothing(n *int64) string {
	if n == nil {
		return ""
	}
	return humanize.Number(*n)
}

func groupListCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "list",
		Usage:     "list groups with their lag",
		ArgsUsage: "[GROUP...]",
		Description: cmdline.BuildDescription("Lists groups with their type, state, member count and consumer lag.",
			"kctl group list",
			"kctl group list --state Empty -o name",
			"kctl group list --type consumer -o json"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{Name: "state", Usage: "list only groups in `STATE`, such as Empty or Stable; repeatable"},
			&cli.StringSliceFlag{Name: "type", Usage: "list only groups of `TYPE`: classic, consumer, share or " +
				"streams; repeatable"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, groupColumns(), groupList),
	})
}

func groupList(s *ui.Session, c *cli.Context) ([]groupops.ConsumerGroup, error) {
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	var groups []groupops.ConsumerGroup
	var denied []string
	if c.NArg() > 0 {
		groups, err = groupops.DescribeGroups(ctx, l.OpsClient(), c.Args().Slice())
	} else {
		groups, denied, err = groupops.DescribeAuthorizedGroups(ctx, l.OpsClient())
	}
	if err != nil {
		return nil, err
	}
	if len(denied) > 0 {
		s.Warn("the list omits %s that you are not authorized to describe, such as %s", humanize.Count(len(denied), "group"),
			ui.EscapeToOneLine(denied[0]))
	}
	groups = slices.DeleteFunc(groups, func(g groupops.ConsumerGroup) bool {
		return !groupops.IsOneOf(g.State, c.StringSlice("state")) ||
			!groupops.IsOneOf(g.Kind, c.StringSlice("type")) || isShareGroupCommand(c) && g.Kind != groupops.TypeShare
	})
	err = groupops.FillTotalLag(ctx, l.OpsClient(), groups)
	groupops.FillDiagnoses(ctx, l.OpsClient(), groups)
	warnOfUnmeasured(s, groups)
	return groups, err
}

func memberColumns() []output.Column[groupops.GroupMember] {
	return []output.Column[groupops.GroupMember]{
		{Key: "member_id", Head: "MEMBER", Doc: "the member id", Value: func(m groupops.GroupMember) any { return m.ID }},
		{Key: "group", Wide: true, Doc: "the member's group", Value: func(m groupops.GroupMember) any { return m.Group }},
		{
			Key: "instance_id", Head: "INSTANCE", Doc: "group.instance.id of a static member; null for other members",
			Value: func(m groupops.GroupMember) any { return m.Instance },
		},
		{Key: "client_id", Head: "CLIENT", Doc: "client.id", Value: func(m groupops.GroupMember) any { return m.Client }},
		{Key: "host", Doc: "the host that the member connects from", Value: func(m groupops.GroupMember) any { return m.Host }},
		{
			Key: "partitions", Right: true, Doc: "number of assigned partitions",
			Value: func(m groupops.GroupMember) any { return len(m.Assigned) },
		},
		{
			Key: "assignment", Doc: "assigned partitions, by topic",
			Value: func(m groupops.GroupMember) any { return m.Topics },
			Text:  func(m groupops.GroupMember) string { return groupops.FormatPartitions(m.Topics) },
		},
		{
			Key: "protocol", Wide: true, Doc: "group type: classic, consumer, share or streams",
			Value: func(m groupops.GroupMember) any { return m.Protocol },
		},
		{
			Key: "epoch", Wide: true, Right: true, Doc: "the member epoch; null in a classic group",
			Value: func(m groupops.GroupMember) any { return m.Epoch },
		},
	}
}

func groupMembersCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "members",
		Usage:     "list group members and their assigned partitions",
		ArgsUsage: "GROUP...",
		Description: cmdline.BuildDescription("Lists the members of each group with their client id, host and assigned "+
			"partitions.",
			"kctl group members billing",
			"kctl group members billing -o jsonl"),
		Flags: cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, memberColumns(), func(s *ui.Session, c *cli.Context) ([]groupops.GroupMember, error) {
			if err := cmdline.CheckArgCount(c, 1, -1, "group"); err != nil {
				return nil, err
			}
			l, ctx, closeClient, err := open(s, c)
			if err != nil {
				return nil, err
			}
			defer closeClient()
			groups, err := groupops.DescribeGroups(ctx, l.OpsClient(), c.Args().Slice())
			var out []groupops.GroupMember
			for _, g := range groups {
				out = append(out, g.Members...)
			}
			return out, err
		}),
	})
}
