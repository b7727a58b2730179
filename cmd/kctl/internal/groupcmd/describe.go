package groupcmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func groupDetailColumns() []output.Column[groupops.ConsumerGroup] {
	columns := append(stateColumns(),
		output.Column[groupops.ConsumerGroup]{
			Key: "partitions",
			Doc: "for each partition: topic, partition, committed (null if there is no committed offset), " +
				"leader_epoch and metadata of the commit, committed_at (null if the broker does not report the " +
				"commit time), start, end, lag, time_lag_seconds (age of the next record to read), and member_id, " +
				"client_id and host of the assigned member; for a share group also waiting, given_up and window_full",
			Value: func(g groupops.ConsumerGroup) any { return output.EmptyIfNil(g.Partitions) },
		},
		output.Column[groupops.ConsumerGroup]{
			Key: "rebalances",
			Doc: "recent rebalances, oldest first: generation, cause, member_id, reason (reported by the client, " +
				"KIP-800), started_ms, took_ms, members, removed; empty if the coordinator does not report them",
			Value: func(g groupops.ConsumerGroup) any { return output.EmptyIfNil(g.Rebalances) },
		},
		output.Column[groupops.ConsumerGroup]{
			Key: "member_details", Value: func(g groupops.ConsumerGroup) any { return output.EmptyIfNil(g.Members) },
			Doc: "each member: member_id, instance_id, client_id, host, assignment and target_assignment (partitions by topic), protocol, epoch, " +
				"streams (process_id, topology_epoch, tasks, target_tasks)",
		},
		output.Column[groupops.ConsumerGroup]{
			Key: "epoch", Doc: "the group epoch; null for a classic group",
			Value: func(g groupops.ConsumerGroup) any { return g.Epoch },
		},
		output.Column[groupops.ConsumerGroup]{
			Key: "topology", Doc: "source_topics, internal_topics and missing_topics of a streams group; null for other groups",
			Value: func(g groupops.ConsumerGroup) any { return g.Topology },
		},
	)
	return append(slices.Concat(columns, diagnosisColumns(), shareGroupColumns()), diagnosisMissingColumn(),
		output.Column[groupops.ConsumerGroup]{
			Key: "rebalances_missing", Doc: "why the rebalances are not available; null if they are",
			Value: func(g groupops.ConsumerGroup) any { return output.NilIfEmpty(g.RebalancesMissing) },
		})
}

func groupPartitionColumns(rates bool) []output.Column[groupops.GroupPartition] {
	number := func(n *int64) string {
		if n == nil {
			return ""
		}
		return fmt.Sprint(*n)
	}
	cols := []output.Column[groupops.GroupPartition]{
		{Key: "topic", Value: func(p groupops.GroupPartition) any { return p.Topic }},
		{Key: "partition", Head: "P", Right: true, Value: func(p groupops.GroupPartition) any { return p.Partition }},
		{
			Key: "committed", Right: true, Value: func(p groupops.GroupPartition) any { return p.Committed },
			Text: func(p groupops.GroupPartition) string { return cmp.Or(number(p.Committed), "no offset") },
		},
		{
			Key: "end", Right: true, Value: func(p groupops.GroupPartition) any { return p.End },
			Text: func(p groupops.GroupPartition) string { return number(p.End) },
		},
		{
			Key: "lag", Right: true, Value: func(p groupops.GroupPartition) any { return p.Lag },
			Text: func(p groupops.GroupPartition) string { return number(p.Lag) },
		},
		{
			Key: "time_lag_seconds", Head: "TIME LAG", Right: true,
			Value: func(p groupops.GroupPartition) any { return p.TimeLag },
			Text:  func(p groupops.GroupPartition) string { return output.FormatSeconds(p.TimeLag) },
		},
		{
			Key: "start", Wide: true, Right: true, Value: func(p groupops.GroupPartition) any { return p.Start },
			Text: func(p groupops.GroupPartition) string { return number(p.Start) },
		},
		{Key: "metadata", Wide: true, Value: func(p groupops.GroupPartition) any { return p.Metadata }},
	}
	if rates {
		cols = append(
			cols,
			output.Column[groupops.GroupPartition]{
				Key: "rate", Head: "RATE/s", Right: true, Value: func(p groupops.GroupPartition) any { return p.Rate },
				Text: rateText,
			},
			output.Column[groupops.GroupPartition]{
				Key: "eta", Head: "ETA", Right: true, Value: func(p groupops.GroupPartition) any { return eta(p) }, Text: eta,
			},
		)
	}
	return append(
		cols,
		output.Column[groupops.GroupPartition]{
			Key: "member_id", Head: "MEMBER", Value: func(p groupops.GroupPartition) any { return p.Member },
		},
		output.Column[groupops.GroupPartition]{
			Key: "client_id", Head: "CLIENT", Wide: true, Value: func(p groupops.GroupPartition) any { return p.Client },
		},
		output.Column[groupops.GroupPartition]{Key: "host", Value: func(p groupops.GroupPartition) any { return p.Host }},
	)
}

func rateText(p groupops.GroupPartition) string {
	if p.Rate == nil {
		return ""
	}
	return humanize.Number(int64(math.Round(*p.Rate)))
}

// eta estimates the time to reach the log end at the group's current rate, ignoring new records.
func eta(p groupops.GroupPartition) string {
	switch {
	case p.Rate == nil || p.Lag == nil || *p.Lag == 0 || p.CaughtUp():
		return ""
	case *p.Rate <= 0:
		return "never"
	}
	return humanize.Duration(time.Duration(float64(*p.Lag) / *p.Rate * float64(time.Second)))
}

// summary returns the facts that describe a group in one line.
func summary(g *groupops.ConsumerGroup) []string {
	parts := []string{g.ID}
	if g.Kind != "" {
		parts = append(parts, g.Kind)
	}
	parts = append(parts, g.State, fmt.Sprintf("coordinator %d", g.Coordinator))
	if g.Assignor != "" {
		parts = append(parts, "assignor "+g.Assignor)
	}
	parts = append(parts, fmt.Sprintf("members %d", len(g.Members)))
	if lag := g.Lag(); lag != nil {
		var most int64
		for _, p := range g.PartitionsCountedInLag() {
			if p.Lag != nil {
				most = max(most, *p.Lag)
			}
		}
		parts = append(parts, fmt.Sprintf("total lag %s (max %s)", humanize.Number(*lag), humanize.Number(most)))
	}
	if n := g.CountUnknownLagPartitions(); n > 0 {
		parts = append(parts, "lag unknown in "+humanize.Count(n, "partition"))
	}
	if t := g.TimeLag(); t != nil {
		parts = append(parts, "time lag "+output.FormatSeconds(t))
	}
	if n := g.DelayedRecordCount(); n != nil {
		parts = append(parts, "waiting "+humanize.Number(*n))
	}
	if n := g.DiscardedRecordCount(); n != nil {
		parts = append(parts, "given up "+humanize.Number(*n))
		if g.DiscardedIsUpperBound() {
			parts[len(parts)-1] += " at most"
		}
	}
	if t := g.Topology; t != nil && len(t.Missing) > 0 {
		parts = append(parts, "missing topics "+strings.Join(t.Missing, ","))
	}
	if len(g.Changelogs) > 0 {
		parts = append(parts, "changelogs not counted: "+strings.Join(g.Changelogs, ","))
	}
	if len(g.FormerTopics) > 0 {
		parts = append(parts, "former topics not counted: "+strings.Join(g.FormerTopics, ","))
	}
	return parts
}

func groupDescribeCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "describe",
		Usage:     "show groups with their offsets, lag and time lag",
		ArgsUsage: "GROUP...",
		Description: cmdline.BuildDescription("Shows each group's committed offsets and consumer lag by partition. The first "+
			"line summarizes whether the group is keeping up, and why.\n\n"+
			"Lag is the number of offsets between the committed offset and the log end offset. Time lag is the age "+
			"of the next record to be read, and is 0 for a group that has caught up.\n\n"+
			"In the topics that the group consumes, the lag of a partition without a committed offset is counted "+
			"from the log start offset. Changelog topics are shown, but excluded from the totals. A compacted topic "+
			"is treated as a changelog if its name contains \"changelog\", and the group has committed offsets only "+
			"in other topics.\n\n"+
			"Only committed offsets are shown. Records that a member has read but not yet committed still count as "+
			"lag.",
			"kctl group describe billing",
			"kctl group describe billing --members --history",
			"kctl group describe billing -o json"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "members", Usage: "also list the group's members"},
			&cli.BoolFlag{Name: "history", Usage: "also list recent rebalances and their causes (Karst brokers only)"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: s.BindAction(groupDescribe),
	})
}

func groupDescribe(s *ui.Session, c *cli.Context) error {
	p, err := output.NewPrinter(s, c)
	if err != nil {
		return err
	}
	if p.Format == "schema" {
		return output.PrintJSONKeyDocs(p, groupDetailColumns())
	}
	if err := cmdline.CheckArgCount(c, 1, -1, "group"); err != nil {
		return err
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return err
	}
	defer closeClient()
	groups, err := groupops.DescribeWithLag(ctx, l.OpsClient(), c.Args().Slice())
	if err != nil {
		return err
	}
	groupops.FillDiagnoses(ctx, l.OpsClient(), groups)
	if p.Format != "table" && p.Format != "wide" {
		warnOfUnmeasured(s, groups)
		p.Single = len(groups) == 1 && (p.Format == "json" || p.Format == "yaml")
		return output.PrintRows(p, groupDetailColumns(), groups)
	}
	for i, g := range groups {
		if i > 0 {
			fmt.Fprintln(s.Out)
		}
		if err := printGroup(s, p, &g, c.Bool("members"), false); err != nil {
			return err
		}
		if c.Bool("history") {
			if err := printHistory(s, p, &g); err != nil {
				return err
			}
		}
	}
	return nil
}

func printGroup(s *ui.Session, p *output.Printer, g *groupops.ConsumerGroup, members, rates bool) error {
	for _, sentence := range g.Diagnosis {
		ui.PrintInStateColour(s, string(sentence.Reason), ui.EscapeToOneLine(sentence.Text))
		if sentence.Advice != "" {
			fmt.Fprintln(s.Out, ui.WrapText("  FIX  ", sentence.Advice, ui.ReportWidth(s)))
		}
	}
	ui.PrintItems(s, summary(g))
	if len(g.Partitions) > 0 {
		columns := groupPartitionColumns(rates)
		if g.Kind == groupops.TypeShare {
			columns = append(columns, sharePartitionColumns()...)
		}
		if err := output.PrintRows(p, columns, g.Partitions); err != nil {
			return err
		}
	}
	if !members {
		return nil
	}
	fmt.Fprintln(s.Out)
	columns := memberColumns()
	if g.Kind == groupops.TypeStreams {
		columns = append(columns,
			output.Column[groupops.GroupMember]{
				Key: "active", Value: func(m groupops.GroupMember) any { return groupops.FormatPartitions(m.Thread.Tasks.Active) },
			},
			output.Column[groupops.GroupMember]{
				Key: "standby", Value: func(m groupops.GroupMember) any { return groupops.FormatPartitions(m.Thread.Tasks.Standby) },
			})
	}
	return output.PrintRows(p, columns, g.Members)
}

func groupWatchCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "watch",
		Usage:     "continuously show a group's lag and consumption rate",
		ArgsUsage: "GROUP",
		Description: cmdline.BuildDescription("Shows a group's lag and consumption rate at regular intervals. On a terminal, "+
			"each update replaces the previous one. With -o jsonl, each update is written as one JSON object.",
			"kctl group watch billing",
			"kctl group watch billing --every 10s -n 6 -o jsonl"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "every", Usage: "`DURATION`: interval between updates (default: 2s)"},
			&cli.IntFlag{Name: "num", Aliases: []string{"n"}, Usage: "stop after `N` updates (default: run until Ctrl-C)"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: s.BindAction(groupWatch),
	})
}

func groupWatch(s *ui.Session, c *cli.Context) error {
	p, err := output.NewPrinter(s, c)
	if err != nil {
		return err
	}
	if p.Format == "schema" {
		return output.PrintJSONKeyDocs(p, groupDetailColumns())
	}
	if err := cmdline.CheckArgCount(c, 1, 1, "group"); err != nil {
		return err
	}
	every, err := units.ParseDuration(cmp.Or(c.String("every"), "2s"))
	if err != nil {
		return err
	}
	if every == 0 || c.IsSet("num") && c.Int("num") < 1 {
		return exit.Usagef("--every must be greater than 0, and -n must be at least 1")
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return err
	}
	defer l.Close()
	p.Single = true
	var before *groupops.ConsumerGroup
	var at time.Time
	var meter groupops.LagMeter
	client := l.OpsClient()
	client.Warn = s.WarnOnce
	for n := 1; ; n++ {
		ctx, cancel := l.WithTimeout(c)
		groups, err := meter.MeasureGroups(ctx, client, c.Args().Slice())
		err = cmp.Or(err, requireShareGroups(ctx, l, c))
		groupops.FillDiagnoses(ctx, client, groups)
		cancel()
		if err != nil {
			return err
		}
		g, now := &groups[0], s.Now()
		g.SetRates(before, now.Sub(at))
		if err := printWatchSample(s, p, g); err != nil {
			return err
		}
		if n == c.Int("num") {
			return nil
		}
		before, at = g, now
		if !timeutil.Sleep(c.Context.Done(), every) {
			return c.Context.Err()
		}
	}
}

func printWatchSample(s *ui.Session, p *output.Printer, g *groupops.ConsumerGroup) error {
	if p.Format != "table" && p.Format != "wide" {
		if err := output.PrintRows(p, groupDetailColumns(), []groupops.ConsumerGroup{*g}); err != nil {
			return err
		}
		return s.Flush()
	}
	if s.OutTTY {
		fmt.Fprint(s.Out, "\x1b[H\x1b[2J") // home, clear
		if g.DiagnosisMissing != "" {      // the warning has just been cleared
			fmt.Fprintln(s.Out, "limited diagnosis:", ui.EscapeControlChars(g.DiagnosisMissing))
		}
	}
	table := *p
	table.Single = false
	if err := printGroup(s, &table, g, false, true); err != nil {
		return err
	}
	return s.Flush()
}

func groupWaitCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "wait",
		Usage:     "wait until a group catches up or reaches a given state",
		ArgsUsage: "GROUP",
		Description: cmdline.BuildDescription("Waits until a group meets all the specified conditions at the same time; by "+
			"default, until its lag is 0. Exits with status 6 if that does not happen within --timeout.\n\n"+
			"If the group does not exist yet, the command waits for it to be created.\n\n"+
			"Transaction markers, aborted records and offset gaps before the group's next record do not count as "+
			"lag. Changelog topics (see `kctl group describe --help`) are also excluded from the lag, and are listed "+
			"on stderr. If the lag cannot be determined, the command keeps waiting for the lag condition.\n\n"+
			"If records were deleted before the group consumed them, the command succeeds with a warning.",
			"kctl group wait billing --lag 0 --timeout 5m",
			"kctl group wait billing --state Stable --members 3",
			"kctl group wait billing --state Empty"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.Int64Flag{Name: "lag", Usage: "wait until the total lag is at most `N` records (default: 0, if no " +
				"other condition is specified)"},
			&cli.StringFlag{Name: "time-lag", Usage: "wait until the time lag of every partition is at most `DURATION`"},
			&cli.StringFlag{Name: "state", Usage: "wait until the group is in `STATE`, such as Stable or Empty"},
			&cli.IntFlag{Name: "members", Usage: "wait until the group has at least `N` members"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, groupColumns(), groupWait),
	})
}

func groupWait(s *ui.Session, c *cli.Context) ([]groupops.ConsumerGroup, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "group"); err != nil {
		return nil, err
	}
	missing, err := waitCondition(c)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	meter := groupops.LagMeter{TotalsOnly: true}
	measure := func() ([]groupops.ConsumerGroup, error) {
		return meter.MeasureGroups(ctx, l.OpsClient(), c.Args().Slice())
	}
	groups, unmet, err := pollGroup(ctx, measure, missing)
	if err != nil {
		return nil, err
	}
	if len(groups) > 0 && len(groups[0].Changelogs) > 0 {
		s.Warn("the lag of group %s excludes changelog topics in which it has no committed offset: %s",
			groups[0].ID, strings.Join(groups[0].Changelogs, ", "))
	}
	if unmet != "" {
		return nil, cmp.Or[error](c.Context.Err(), &exit.Error{
			Status: exit.Timeout, Text: fmt.Sprintf("group %s %s after %s", c.Args().First(), unmet, l.Timeout),
			Advice: "increase --timeout, or inspect the group with `kctl group describe`",
		})
	}
	groupops.FillDiagnoses(ctx, l.OpsClient(), groups)
	if loss := groups[0].DescribeLostRecords(); loss != "" {
		s.Warn("group %s: %s", groups[0].ID, loss)
	}
	return groups, nil
}

// pollGroup measures a group until it meets the condition or ctx ends. It returns the last complete
// measurement, and the condition that it did not meet, if any. A measurement that the deadline has
// interrupted would blame brokers that had no time to respond, so it is used only if it is the first.
func pollGroup(ctx context.Context, measure func() ([]groupops.ConsumerGroup, error),
	missing func(*groupops.ConsumerGroup) string,
) (last []groupops.ConsumerGroup, unmet string, _ error) {
	for {
		groups, err := measure()
		status, _ := exit.Classify(err)
		switch interrupted := ctx.Err() != nil; {
		case interrupted && unmet != "":
		case err == nil:
			last, unmet = groups, missing(&groups[0])
			if unmet == "" && interrupted {
				unmet = "still has incomplete lag data" // the coordinator may know of more lag
			}
		case status == exit.NotFound:
			last, unmet = nil, "does not exist"
		case interrupted:
			unmet = "could not be described"
		default:
			return nil, "", err
		}
		if unmet == "" || !timeutil.Sleep(ctx.Done(), 200*time.Millisecond) {
			return last, unmet, nil
		}
	}
}

// waitCondition returns a function that describes the unmet condition, or returns "" once it is met.
func waitCondition(c *cli.Context) (func(*groupops.ConsumerGroup) string, error) {
	var limit time.Duration
	if c.IsSet("time-lag") {
		var err error
		if limit, err = units.ParseDuration(c.String("time-lag")); err != nil {
			return nil, err
		}
	}
	if c.Int64("lag") < 0 || c.Int("members") < 0 {
		return nil, exit.Usagef("--lag and --members must not be negative")
	}
	wantLag := c.IsSet("lag") || !c.IsSet("time-lag") && !c.IsSet("state") && !c.IsSet("members")
	return func(g *groupops.ConsumerGroup) string {
		lag, behind, uncertainty := g.EffectiveLag(), g.TimeLag(), g.DescribeLagUncertainty(c.IsSet("time-lag"))
		switch {
		case c.IsSet("state") && !strings.EqualFold(g.State, c.String("state")):
			return "is " + g.State
		case len(g.Members) < c.Int("members"):
			return "has " + humanize.Count(len(g.Members), "member")
		case (wantLag || c.IsSet("time-lag")) && uncertainty != "":
			return uncertainty
		case (c.IsSet("time-lag") || wantLag && *lag > c.Int64("lag")) && g.LagWithUnknownAge() > 0:
			// The group may have started at the end of these partitions, or may not have read them yet.
			return fmt.Sprintf("is %s records behind, including %s in partitions without a committed offset",
				humanize.Number(*lag), humanize.Number(g.LagWithUnknownAge()))
		case wantLag && *lag > c.Int64("lag"):
			return fmt.Sprintf("is %s records behind", humanize.Number(*lag))
		case c.IsSet("time-lag") && *behind > limit.Seconds():
			return fmt.Sprintf("is %s behind", output.FormatSeconds(behind))
		}
		return ""
	}, nil
}

func printHistory(s *ui.Session, p *output.Printer, g *groupops.ConsumerGroup) error {
	fmt.Fprintln(s.Out)
	if g.RebalancesMissing != "" {
		fmt.Fprintln(s.Out, "the rebalance history is not available:", ui.EscapeControlChars(g.RebalancesMissing))
		return nil
	}
	if len(g.Rebalances) == 0 {
		fmt.Fprintln(s.Out, "no rebalances recorded")
		return nil
	}
	now := s.Now()
	return output.PrintRows(p, []output.Column[kctlmsg.GroupRebalance]{
		{
			Key: "when", Value: func(r kctlmsg.GroupRebalance) any { return humanize.Timestamp(r.StartedMs) },
			Text: func(r kctlmsg.GroupRebalance) string { return units.FormatAgo(time.UnixMilli(r.StartedMs), now) },
		},
		{Key: "generation", Right: true, Value: func(r kctlmsg.GroupRebalance) any { return r.Generation }},
		{Key: "members", Right: true, Value: func(r kctlmsg.GroupRebalance) any { return r.Members }},
		{Key: "removed", Right: true, Value: func(r kctlmsg.GroupRebalance) any { return r.Removed }},
		{Key: "took", Right: true, Value: func(r kctlmsg.GroupRebalance) any { return r.TookMs }, Text: func(r kctlmsg.GroupRebalance) string {
			return humanize.Duration(time.Duration(r.TookMs) * time.Millisecond)
		}},
		{Key: "cause", Value: func(r kctlmsg.GroupRebalance) any { return r.Cause }},
		{Key: "member", Value: func(r kctlmsg.GroupRebalance) any { return r.Member }},
		{Key: "reason", Value: func(r kctlmsg.GroupRebalance) any { return r.Reason }},
	}, g.Rebalances)
}
