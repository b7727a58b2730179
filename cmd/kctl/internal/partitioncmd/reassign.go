package partitioncmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

func replicaMoveColumns() []output.Column[partitionops.ReplicaMove] {
	return []output.Column[partitionops.ReplicaMove]{
		{Key: "topic", Doc: "the topic", Value: func(m partitionops.ReplicaMove) any { return m.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(m partitionops.ReplicaMove) any { return m.Partition },
		},
		{
			Key: "from", Doc: "replicas before, the preferred leader first",
			Value: func(m partitionops.ReplicaMove) any { return output.NotNil(m.From) },
			Text:  func(m partitionops.ReplicaMove) string { return output.JoinInts(m.From) },
		},
		{
			Key: "to", Doc: "replicas after", Value: func(m partitionops.ReplicaMove) any { return output.NotNil(m.To) },
			Text: func(m partitionops.ReplicaMove) string { return output.JoinInts(m.To) },
		},
		{
			Key: "copied_to", Doc: "brokers that must copy the partition",
			Value: func(m partitionops.ReplicaMove) any { return output.NotNil(m.Moved()) },
			Text:  func(m partitionops.ReplicaMove) string { return output.JoinInts(m.Moved()) },
		},
		{
			Key: "status", Doc: "planned, started, done, running, cancelled, failed",
			Value: func(m partitionops.ReplicaMove) any { return m.Status },
		},
	}
}

func moveFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it"},
		&cli.BoolFlag{Name: "dry-run", Usage: "show the plan and change nothing (the default)"},
		&cli.BoolFlag{Name: "wait", Usage: "wait until the replicas have moved, as long as --timeout"},
		&cli.BoolFlag{Name: "detailed-exitcode", Usage: "exit with 11 when a dry run finds something to do"},
	}
}

func partitionReassignCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "reassign",
		Usage:     "move partitions to other brokers, or change how many replicas they have; a dry run unless --yes is given",
		ArgsUsage: "TOPIC[:P,P]... | --all | --file FILE | --status [TOPIC[:P,P]...] | --cancel [TOPIC[:P,P]...]",
		Description: cmdline.Describe("Replicas stay where they are if they may; missing ones go to the brokers with the fewest replicas, in "+
			"different racks if there are any.",
			"kctl partition reassign orders --to 2,3 -r 2",
			"kctl partition reassign orders payments -r 3 --yes --wait",
			"kctl partition reassign --all --away-from 3 --yes",
			"kctl partition reassign --status"),
		Flags: cmdline.FlagSet(append([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "only to brokers `B,B`"},
			&cli.IntFlag{Name: "replication-factor", Aliases: []string{"r"}, Usage: "`N` replicas of each partition"},
			&cli.IntFlag{Name: "away-from", Usage: "off broker `B`"},
			&cli.StringFlag{Name: "file", Usage: "as `FILE` says, in the format of Kafka's kafka-reassign-partitions"},
			&cli.BoolFlag{Name: "all", Usage: "all partitions of all topics"},
			&cli.BoolFlag{Name: "status", Usage: "list the reassignments that run"},
			&cli.BoolFlag{Name: "cancel", Usage: "cancel the running moves: replicas stay where they were"},
		}, moveFlags()...), output.Flags(), admin.Flags()),
		Action: output.Listing(s, replicaMoveColumns(), partitionReassign),
	}
}

// checkReassign refuses conflicting flags before any request is sent.
func checkReassign(c *cli.Context) error {
	modes := 0
	for _, set := range []bool{
		c.Bool("status"), c.Bool("cancel"), c.String("file") != "", c.IsSet("to") || c.IsSet("replication-factor") || c.IsSet("away-from"),
	} {
		if set {
			modes++
		}
	}
	switch {
	case modes > 1:
		return exit.Usagef("--status, --cancel, --file and the target flags (--to, -r, --away-from) exclude each other")
	case c.Bool("all") && c.Args().Len() > 0:
		return exit.Usagef("--all and the names of topics contradict each other")
	case c.IsSet("replication-factor") && (c.Int("replication-factor") < 1 || c.Int("replication-factor") > math.MaxInt16):
		return exit.Usagef("--replication-factor is at least 1")
	case c.String("file") != "" && (c.Bool("all") || c.Args().Len() > 0):
		return exit.Usagef("--file names the partitions: give no others")
	case c.Bool("status") || c.Bool("cancel") || c.String("file") != "":
		return nil
	case c.Bool("all") == (c.Args().Len() > 0):
		return exit.Usagef("give partitions as TOPIC or TOPIC:P,P, or --all, or --file")
	case modes == 0:
		return exit.Usagef("where to? give --to B,B or -r N or --away-from B")
	}
	return nil
}

func partitionReassign(s *ui.Session, c *cli.Context) ([]partitionops.ReplicaMove, error) {
	if err := cmp.Or(checkReassign(c), cmdline.CheckDryRun(c)); err != nil {
		return nil, err
	}
	only, err := admin.ParseTopicPartitions(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	if c.Bool("status") || c.Bool("cancel") {
		return showOrCancel(ctx, l, c, only)
	}
	moves, err := planReassign(ctx, l, c, only)
	if err != nil {
		return nil, err
	}
	return carryOut(ctx, l, c, moves)
}

func showOrCancel(ctx context.Context, l *admin.Client, c *cli.Context,
	only map[string][]int32,
) ([]partitionops.ReplicaMove, error) {
	// A mistyped name must not read as "nothing is moving".
	if _, err := partitionops.ChosenPartitions(ctx, l.Ops(), only); err != nil {
		return nil, err
	}
	moves, err := partitionops.RunningMoves(ctx, l.Ops(), only)
	switch {
	case err != nil:
	case len(moves) == 0:
		l.Session.Say("no reassignment is running")
	case c.Bool("cancel") && c.Bool("yes"):
		err = partitionops.CancelMoves(ctx, l.Ops(), moves)
	case c.Bool("cancel"):
		l.Session.Say("dry run: nothing changed; add --yes to cancel these")
	case c.Bool("wait"):
		err = waitForMoves(ctx, l, moves)
	}
	return moves, err
}

func planReassign(ctx context.Context, l *admin.Client, c *cli.Context,
	only map[string][]int32,
) ([]partitionops.ReplicaMove, error) {
	if file := c.String("file"); file != "" {
		return movesOfFile(ctx, l, file)
	}
	to, err := admin.ParsePartitions(c.String("to"))
	if err != nil {
		return nil, exit.Usagef("--to %s: want broker ids such as 2,3,4", c.String("to"))
	}
	brokers, err := partitionops.BrokerPlaces(ctx, l.Ops())
	if err != nil {
		return nil, err
	}
	allowed := func(b int32) bool {
		return (len(to) == 0 || slices.Contains(to, b)) && (!c.IsSet("away-from") || b != int32(c.Int("away-from"))) &&
			slices.ContainsFunc(brokers, func(p partitionops.BrokerPlace) bool { return p.ID == b })
	}
	for _, b := range to {
		if !slices.ContainsFunc(brokers, func(p partitionops.BrokerPlace) bool { return p.ID == b }) {
			return nil, &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("there is no live broker %d", b)}
		}
	}
	all, err := partitionops.PartitionRows(ctx, l.Ops(), nil, true)
	if err != nil {
		return nil, err
	}
	chosen, err := partitionops.ChosenPartitions(ctx, l.Ops(), only)
	if err != nil {
		return nil, err
	}
	current := partitionops.RowsByPlace(all)
	for i, r := range chosen {
		if now, ok := current[r.TopicPartition]; ok {
			chosen[i] = now
		}
	}
	return partitionops.PlanMoves(partitionops.NewPlanner(brokers, partitionops.AfterMoves(all)),
		chosen, allowed, c.Int("replication-factor"))
}

func movesOfFile(ctx context.Context, l *admin.Client, file string) ([]partitionops.ReplicaMove, error) {
	var f partitionops.ReassignmentFile
	if err := ui.ReadJSONFile(l.Session, file, &f); err != nil {
		return nil, err
	}
	plan := f.Plan()
	rows, err := partitionops.CheckPlan(ctx, l.Ops(), plan)
	if err != nil {
		return nil, exit.About(ui.InputName(file), err)
	}
	if len(plan.Dirs) > 0 {
		return nil, exit.Usagef("%s chooses log directories, which kctl kafka-reassign-partitions --execute moves replicas to", file)
	}
	var moves []partitionops.ReplicaMove
	for _, r := range rows {
		moves = partitionops.AppendMove(moves, r, plan.Replicas[r.TopicPartition])
	}
	return moves, nil
}

// carryOut starts the moves with --yes, else says what they would be.
func carryOut(ctx context.Context, l *admin.Client, c *cli.Context,
	moves []partitionops.ReplicaMove,
) ([]partitionops.ReplicaMove, error) {
	if len(moves) == 0 {
		l.Session.Say("nothing to move")
		return nil, nil
	}
	if c.Bool("yes") {
		err := partitionops.StartMoves(ctx, l.Ops(), moves)
		if err == nil && c.Bool("wait") {
			err = waitForMoves(ctx, l, moves)
		}
		return moves, err
	}
	l.Session.Say("dry run: nothing changed; add --yes to move")
	if c.Bool("detailed-exitcode") {
		return moves, &exit.Error{Status: exit.Changes, Text: fmt.Sprintf("%d partitions would move", len(moves))}
	}
	return moves, nil
}

func partitionRebalanceCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "rebalance",
		Usage: "spread replicas and leaders evenly over the brokers; a dry run unless --yes is given",
		Description: cmdline.Describe("Moves as few replicas as it takes to have the brokers differ by one at most, keeps replicas in "+
			"different racks, and then spreads the preferred leaders. "+
			"Afterwards, `kctl partition elect --all` has them lead.",
			"kctl partition rebalance",
			"kctl partition rebalance --detailed-exitcode -o json",
			"kctl partition rebalance --yes --wait --timeout 1h"),
		Flags:  cmdline.FlagSet(moveFlags(), output.Flags(), admin.Flags()),
		Action: output.Listing(s, replicaMoveColumns(), partitionRebalance),
	}
}

func partitionRebalance(s *ui.Session, c *cli.Context) ([]partitionops.ReplicaMove, error) {
	if err := cmp.Or(cmdline.NeedArgs(c, 0, 0, ""), cmdline.CheckDryRun(c)); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	brokers, err := partitionops.BrokerPlaces(ctx, l.Ops())
	if err != nil {
		return nil, err
	}
	before, err := partitionops.PartitionRows(ctx, l.Ops(), nil, true)
	if err != nil {
		return nil, err
	}
	after := partitionops.AfterMoves(before)
	p := partitionops.NewPlanner(brokers, after)
	was := p.Balance()
	p.Even(after)
	var moves []partitionops.ReplicaMove
	for i := range after {
		moves = partitionops.AppendMove(moves, before[i], after[i].Replicas)
	}
	if len(moves) > 0 {
		s.Say("%s -> %s", was, p.Balance())
	}
	return carryOut(ctx, l, c, moves)
}

func waitForMoves(ctx context.Context, l *admin.Client, moves []partitionops.ReplicaMove) error {
	return partitionops.WaitForMoves(ctx, l.Ops(), moves, func(left int) {
		l.Session.Say("%d of %d partitions are still moving", left, len(moves))
	})
}
