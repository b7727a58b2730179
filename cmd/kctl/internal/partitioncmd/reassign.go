package partitioncmd

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func (*reassigner) columns() []output.Column[partitionops.PartitionReassignment] {
	return []output.Column[partitionops.PartitionReassignment]{
		{Key: "topic", Doc: "the topic", Value: func(m partitionops.PartitionReassignment) any { return m.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(m partitionops.PartitionReassignment) any { return m.Partition },
		},
		{
			Key: "from", Doc: "previous replicas, with the preferred leader first",
			Value: func(m partitionops.PartitionReassignment) any { return output.EmptyIfNil(m.From) },
			Text:  func(m partitionops.PartitionReassignment) string { return output.JoinInts(m.From) },
		},
		{
			Key: "to", Doc: "new replicas", Value: func(m partitionops.PartitionReassignment) any { return output.EmptyIfNil(m.To) },
			Text: func(m partitionops.PartitionReassignment) string { return output.JoinInts(m.To) },
		},
		{
			Key: "copied_to", Doc: "brokers that must copy the partition",
			Value: func(m partitionops.PartitionReassignment) any { return output.EmptyIfNil(m.AddedBrokers()) },
			Text:  func(m partitionops.PartitionReassignment) string { return output.JoinInts(m.AddedBrokers()) },
		},
		{
			Key: "status", Doc: "planned, started, done, running, waiting (for a leader), cancelled or failed",
			Value: func(m partitionops.PartitionReassignment) any { return m.Status },
		},
	}
}

func reassignFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "wait", Usage: "wait for the reassignment to complete, up to --timeout"},
		admin.ThrottleFlag(),
		&cli.BoolFlag{Name: "detailed-exitcode", Usage: "exit with status 11 if a dry run finds changes to make"},
	}
}

func partitionReassignCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDryRunByDefault.Command(&cli.Command{
		Name:  "reassign",
		Usage: "reassign partitions or change their replication factor (dry run unless --yes is specified)",
		ArgsUsage: "TOPIC[:P,P]... | --all | --file FILE | --status [TOPIC[:P,P]...] | --cancel [TOPIC[:P,P]...] | " +
			"--throttle RATE",
		Description: cmdline.BuildDescription("Moves partition replicas to other brokers, or changes the replication factor. "+
			"Use --status to show the progress of the running reassignments, and --cancel to cancel them.\n\n"+
			"Without partitions, --throttle changes the throttle of all running reassignments, and --throttle none "+
			"removes it.\n\n"+
			"With --to, each topic is spread evenly across the specified brokers. Otherwise, existing replicas stay "+
			"in place where possible, and new replicas are placed in other racks first, then on the least loaded brokers.",
			"kctl partition reassign orders --to 2,3 -r 2",
			"kctl partition reassign orders payments -r 3 --yes --wait",
			"kctl partition reassign --all --away-from 3 --yes",
			"kctl partition reassign --status"),
		Flags: cmdline.JoinFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "place replicas only on the brokers `B,B`"},
			&cli.IntFlag{Name: "replication-factor", Aliases: []string{"r"}, Usage: "set the replication factor to `N`"},
			&cli.IntFlag{Name: "away-from", Usage: "move replicas off broker `B`"},
			&cli.StringFlag{Name: "file", Usage: "read the assignment from `FILE`, in the format used by " +
				"kafka-reassign-partitions"},
			&cli.BoolFlag{Name: "all", Usage: "select all partitions of all topics"},
			&cli.BoolFlag{Name: "status", Usage: "list the running reassignments, with their bytes copied, rate and " +
				"time left"},
			&cli.BoolFlag{Name: "cancel", Usage: "cancel the reassignments in progress and keep the original replicas"},
		}, reassignFlags()...), output.Flags(), admin.ConnectionFlags()),
		Action: reassignAction(s, partitionReassign, checkReassign, (*reassigner).columnsWithProgress),
	})
}

// changesThrottle reports whether the command only changes the throttle of the running
// reassignments.
func changesThrottle(c *cli.Context) bool {
	return strings.TrimSpace(c.String("throttle")) != "" && c.NArg() == 0 &&
		!slices.ContainsFunc([]string{"all", "file", "to", "replication-factor", "away-from"}, c.IsSet)
}

// checkReassign rejects conflicting flags before any request is sent.
func checkReassign(c *cli.Context) error {
	modes := 0
	for _, set := range []bool{
		c.Bool("status"), c.Bool("cancel"), c.String("file") != "", c.IsSet("to") || c.IsSet("replication-factor") || c.IsSet("away-from"),
	} {
		if set {
			modes++
		}
	}
	_, names := admin.ParseTopicPartitions(c.Args().Slice())
	switch {
	case modes > 1:
		return exit.Usagef("--status, --cancel, --file and the target flags (--to, -r, --away-from) are mutually exclusive")
	case c.Bool("all") && c.Args().Len() > 0:
		return exit.Usagef("--all cannot be used with topic names")
	case c.IsSet("replication-factor") && (c.Int("replication-factor") < 1 || c.Int("replication-factor") > math.MaxInt16):
		return exit.Usagef("--replication-factor must be at least 1")
	case c.String("file") != "" && (c.Bool("all") || c.Args().Len() > 0):
		return exit.Usagef("--file cannot be used with --all or topic names, because the file specifies the partitions")
	case c.IsSet("throttle") && (c.Bool("status") || c.Bool("cancel")):
		return exit.Usagef("--throttle cannot be used with --status or --cancel; to change the throttle, run " +
			"`kctl partition reassign --throttle RATE --yes`")
	case changesThrottle(c):
		return nil
	case c.Bool("status") || c.Bool("cancel") || c.String("file") != "":
		return names
	case c.Bool("all") == (c.Args().Len() > 0):
		return exit.Usagef("specify partitions as TOPIC or TOPIC:P,P, or use --all or --file")
	case modes == 0:
		return exit.Usagef("missing reassignment target; specify --to B,B, -r N or --away-from B")
	}
	return names
}

// reassigner is one run of a command that plans and executes partition reassignments.
type reassigner struct {
	*admin.Client
	c        *cli.Context
	throttle int64
	rate     partitionops.EffectiveThrottle // the effective rate, given the running reassignments
	dryRun   *partitionops.ReassignmentPlan // a dry run's plan; nil if there is nothing to reassign
	// progress is set only by --status.
	progress map[ops.TopicPartition]partitionops.ReassignmentProgress
}

// reassignAction returns the action of a command that prints the reassignments that run returns. In
// a dry run, the totals are printed after the reassignments, so that they do not scroll out of
// sight.
func reassignAction(s *ui.Session, run func(context.Context, *reassigner) ([]partitionops.PartitionReassignment, error),
	check func(*cli.Context) error, columns func(*reassigner) []output.Column[partitionops.PartitionReassignment],
) cli.ActionFunc {
	return func(c *cli.Context) error {
		m := &reassigner{c: c}
		find := func(*ui.Session, *cli.Context) (_ []partitionops.PartitionReassignment, err error) {
			m.throttle, err = partitionops.ParseThrottle(c.String("throttle"))
			if err := cmp.Or(check(c), err); err != nil {
				return nil, err
			}
			l, ctx, closeClient, err := admin.Open(s, c)
			if err != nil {
				return nil, err
			}
			defer closeClient()
			m.Client = l
			return run(ctx, m)
		}
		err := output.PrintListAction(s, columns(m), find)(c)
		if m.dryRun != nil {
			err = cmp.Or(s.Flush(), err)
			m.printPlan(*m.dryRun)
		}
		return err
	}
}

func (m *reassigner) printPlan(plan partitionops.ReassignmentPlan) {
	if plan.Partitions > 0 {
		admin.PrintReassignmentPlan(m.Session, plan.RebalancePlan, m.rate)
	}
	for _, d := range plan.DirMoves {
		m.Session.Info("broker %d: %s to %s", d.Broker, d.TopicPartition, d.To)
	}
	if len(plan.DirMoves) > 0 {
		m.Session.Info("%s; moves between log directories are limited by "+
			"replica.alter.log.dirs.io.max.bytes.per.second, not by --throttle",
			partitionops.DescribeDirMoves(plan.DirMoves))
	}
	kept, replaced := "any existing throttle remains in effect", "any existing throttle ends with the old reassignment"
	if m.throttle > 0 {
		kept, replaced = "--throttle also applies to reassignments in progress", "--throttle applies to the new reassignment"
	}
	if plan.Running > 0 {
		m.Session.Info("%s already being reassigned; %s", humanize.Count(plan.Running, "partition"), kept)
	}
	if plan.Replaced > 0 {
		m.Session.Info("this plan replaces the reassignment in progress for %s; %s",
			humanize.Count(plan.Replaced, "partition"), replaced)
	}
}

func partitionReassign(ctx context.Context, m *reassigner) ([]partitionops.PartitionReassignment, error) {
	only, err := admin.ParseTopicPartitions(m.c.Args().Slice())
	if err != nil {
		return nil, err
	}
	if m.c.Bool("status") || m.c.Bool("cancel") {
		return m.showOrCancel(ctx, only)
	}
	if changesThrottle(m.c) {
		return m.changeThrottle(ctx)
	}
	plan, err := planReassign(ctx, m.Client, m.c, only)
	if err != nil {
		return nil, err
	}
	return plan.Reassignments, m.execute(ctx, plan, func(ctx context.Context) error {
		return waitForReassignments(ctx, m.Client, plan.Reassignments, plan.Bytes)
	})
}

func (m *reassigner) changeThrottle(ctx context.Context) ([]partitionops.PartitionReassignment, error) {
	reassignments, ch, err := partitionops.ThrottleChange(ctx, m.OpsClient(), m.throttle)
	if err != nil {
		return nil, err
	}
	status, err := m.Run(m.c, ch)
	if status == ops.ChangeDone {
		m.Session.Info("%s", partitionops.DescribeThrottleChange(reassignments, m.throttle))
		if m.c.Bool("wait") {
			err = waitForReassignments(ctx, m.Client, reassignments, 0)
		}
	}
	return reassignments, err
}

func (m *reassigner) showOrCancel(ctx context.Context, only map[string][]int32) ([]partitionops.PartitionReassignment, error) {
	l, c := m.Client, m.c
	reassignments, cancel, err := partitionops.PlanCancelReassignments(ctx, l.OpsClient(), only)
	switch {
	case err != nil:
	case len(reassignments) == 0:
		l.Session.Info("no reassignment between brokers is in progress")
	case c.Bool("cancel"):
		_, err = l.Run(c, cancel) // it waits, with or without --wait
	default:
		partitionops.MarkLeaderlessReassignments(ctx, l.OpsClient(), reassignments)
		if c.Bool("wait") {
			return reassignments, waitForReassignments(ctx, l, reassignments, 0)
		}
		m.measure(ctx, reassignments)
	}
	return reassignments, err
}

func planReassign(ctx context.Context, l *admin.Client, c *cli.Context,
	only map[string][]int32,
) (plan partitionops.ReassignmentPlan, err error) {
	if file := c.String("file"); file != "" {
		return planOfFile(ctx, l, file)
	}
	want := partitionops.PlacementConstraints{Only: only, Factor: c.Int("replication-factor")}
	if want.To, err = admin.ParsePartitions(c.String("to")); err != nil {
		return plan, exit.Usagef("--to %s: expected broker ids such as 2,3,4", c.String("to"))
	}
	if c.IsSet("away-from") {
		want.AwayFrom = []int32{int32(c.Int("away-from"))}
	}
	return partitionops.PlanReassign(ctx, l.OpsClient(), want)
}

func planOfFile(ctx context.Context, l *admin.Client, file string) (plan partitionops.ReassignmentPlan, err error) {
	var f partitionops.ReassignmentFile
	if err := ui.ReadJSONFile(l.Session, file, &f); err != nil {
		return plan, err
	}
	want := f.ToSpec()
	if plan, err = partitionops.PlanExplicitAssignment(ctx, l.OpsClient(), want); err != nil || len(want.Dirs) == 0 {
		return plan, exit.Wrap(ui.InputDisplayName(file), err)
	}
	return plan, exit.Usagef("%s specifies log directories; to move replicas between log directories, use kctl "+
		"kafka-reassign-partitions --execute", file)
}

// execute runs the plan. Each reassignment has its own status, which only await can set to "done".
func (m *reassigner) execute(ctx context.Context, plan partitionops.ReassignmentPlan, await ops.ChangeStep) error {
	count := len(plan.Reassignments) + len(plan.DirMoves)
	if count == 0 {
		m.Session.Info("nothing to move")
		return nil
	}
	m.rate = plan.EffectiveThrottle(ctx, m.OpsClient(), m.throttle)
	ch := plan.Change(m.OpsClient(), m.throttle, await)
	ch.Apply = ops.ProgressStep(func() { m.printPlan(plan) }).Then(ch.Apply)
	status, err := m.Run(m.c, ch)
	if status != ops.ChangePlanned {
		return err
	}
	m.dryRun = &plan
	if m.c.Bool("detailed-exitcode") {
		return &exit.Error{Status: exit.ChangesPending, Text: humanize.Count(count, "partition") + " would move"}
	}
	return nil
}

func partitionRebalanceCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDryRunByDefault.Command(&cli.Command{
		Name:  "rebalance",
		Usage: "balance replicas, leaders and data across the brokers (dry run unless --yes is specified)",
		Description: cmdline.BuildDescription("Plans a reassignment that balances the cluster with as little data movement "+
			"as possible, and shows each broker's load before and after. Add --yes to execute the plan.\n\n"+
			"The plan keeps replicas in different racks and spreads each topic's replicas and leaders evenly. It "+
			"then balances data size and traffic across the brokers, and across the disks of each broker.\n\n"+
			"On a terminal, the command shows progress until the reassignment completes, unless --no-wait is "+
			"specified. Ctrl-C stops waiting but does not cancel the reassignment.",
			"kctl partition rebalance",
			"kctl partition rebalance --throttle 50MiB/s",
			"kctl partition rebalance --detailed-exitcode -o json",
			"kctl partition rebalance --yes --wait --timeout 1h"),
		Flags: cmdline.JoinFlags(reassignFlags(), output.Flags(), admin.ConnectionFlags()),
		Action: reassignAction(s, partitionRebalance, func(c *cli.Context) error { return cmdline.CheckArgCount(c, 0, 0, "") },
			(*reassigner).columns),
	})
}

func partitionRebalance(ctx context.Context, m *reassigner) ([]partitionops.PartitionReassignment, error) {
	plan, err := partitionops.PlanRebalance(ctx, m.OpsClient())
	if err != nil {
		return nil, err
	}
	follow := m.Session.ErrTTY && m.Session.OutTTY && !m.c.IsSet("wait") && !m.c.IsSet("timeout")
	if err := m.c.Set("wait", strconv.FormatBool(follow || m.c.Bool("wait"))); err != nil {
		return nil, err
	}
	return plan.Reassignments, m.execute(ctx, plan, func(ctx context.Context) error {
		if follow {
			ctx = m.c.Context
		}
		if err := partitionops.WaitForDirMoves(ctx, m.OpsClient(), plan.DirMoves); err != nil || len(plan.Reassignments) == 0 {
			return err
		}
		if err := waitForReassignments(ctx, m.Client, plan.Reassignments, plan.Bytes); err != nil {
			return err
		}
		ctx, cancel := m.WithTimeout(m.c)
		defer cancel()
		unavailable, err := partitionops.ElectPreferredLeaders(ctx, m.OpsClient(), plan.Reassignments)
		if unavailable > 0 {
			m.Session.Warn("the preferred leader of %s is unavailable or has not caught up yet; if automatic leader "+
				"balancing is disabled, run `kctl partition elect --all` later",
				humanize.Count(unavailable, "partition"))
		}
		return cmp.Or(err, m.WaitForMetadata(ctx))
	})
}

func waitForReassignments(ctx context.Context, l *admin.Client, reassignments []partitionops.PartitionReassignment, bytes int64) error {
	bar := admin.NewReassignmentProgress(l.Session, bytes)
	err := partitionops.WaitForReassignments(ctx, l.OpsClient(), reassignments, func(left int) {
		bar.Show(len(reassignments)-left, len(reassignments), func() (int64, bool) {
			return partitionops.ReassignmentBytesLeft(ctx, l.OpsClient(), reassignments)
		})
	})
	bar.End()
	if errors.Is(err, context.Canceled) {
		l.Session.Info("the reassignment continues in the background; check it with `kctl partition reassign --status`")
	}
	return err
}
