package partitioncmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func replicaMoveColumns() []output.Column[ReplicaMove] {
	return []output.Column[ReplicaMove]{
		{Key: "topic", Doc: "the topic", Value: func(m ReplicaMove) any { return m.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(m ReplicaMove) any { return m.Partition }},
		{
			Key: "from", Doc: "replicas before, the preferred leader first", Value: func(m ReplicaMove) any { return output.NotNil(m.From) },
			Text: func(m ReplicaMove) string { return output.JoinInts(m.From) },
		},
		{
			Key: "to", Doc: "replicas after", Value: func(m ReplicaMove) any { return output.NotNil(m.To) },
			Text: func(m ReplicaMove) string { return output.JoinInts(m.To) },
		},
		{
			Key: "copied_to", Doc: "brokers that must copy the partition", Value: func(m ReplicaMove) any { return output.NotNil(m.moved()) },
			Text: func(m ReplicaMove) string { return output.JoinInts(m.moved()) },
		},
		{Key: "status", Doc: "planned, started, done, running, cancelled, failed", Value: func(m ReplicaMove) any { return m.status }},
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

func partitionReassign(s *ui.Session, c *cli.Context) ([]ReplicaMove, error) {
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

func showOrCancel(ctx context.Context, l *admin.Client, c *cli.Context, only map[string][]int32) ([]ReplicaMove, error) {
	if _, err := ChosenPartitions(ctx, l, only); err != nil { // a mistyped name must not read as "nothing is moving"
		return nil, err
	}
	moves, err := runningMoves(ctx, l, only)
	switch {
	case err != nil:
	case len(moves) == 0:
		l.Session.Say("no reassignment is running")
	case c.Bool("cancel") && c.Bool("yes"):
		err = CancelMoves(ctx, l, moves)
	case c.Bool("cancel"):
		l.Session.Say("dry run: nothing changed; add --yes to cancel these")
	case c.Bool("wait"):
		err = waitForMoves(ctx, l, moves)
	}
	return moves, err
}

// runningMoves are the reassignments that run, of the partitions in only unless that is empty.
func runningMoves(ctx context.Context, l *admin.Client, only map[string][]int32) ([]ReplicaMove, error) {
	running, err := ListReassignments(ctx, l)
	if err != nil {
		return nil, err
	}
	var out []ReplicaMove
	for tp, r := range running {
		if wanted, named := only[tp.Topic]; len(only) > 0 && (!named || len(wanted) > 0 && !slices.Contains(wanted, tp.Partition)) {
			continue
		}
		out = append(out, ReplicaMove{tp, Without(r.Replicas, r.AddingReplicas), Without(r.Replicas, r.RemovingReplicas), "running"})
	}
	slices.SortFunc(out, func(a, b ReplicaMove) int { return a.Compare(b.TopicPartition) })
	return out, nil
}

func planReassign(ctx context.Context, l *admin.Client, c *cli.Context, only map[string][]int32) ([]ReplicaMove, error) {
	if file := c.String("file"); file != "" {
		return movesOfFile(ctx, l, file)
	}
	to, err := admin.ParsePartitions(c.String("to"))
	if err != nil {
		return nil, exit.Usagef("--to %s: want broker ids such as 2,3,4", c.String("to"))
	}
	brokers, err := BrokerPlaces(ctx, l)
	if err != nil {
		return nil, err
	}
	allowed := func(b int32) bool {
		return (len(to) == 0 || slices.Contains(to, b)) && (!c.IsSet("away-from") || b != int32(c.Int("away-from"))) &&
			slices.ContainsFunc(brokers, func(p BrokerPlace) bool { return p.ID == b })
	}
	for _, b := range to {
		if !slices.ContainsFunc(brokers, func(p BrokerPlace) bool { return p.ID == b }) {
			return nil, &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("there is no live broker %d", b)}
		}
	}
	all, err := PartitionRows(ctx, l, nil, true)
	if err != nil {
		return nil, err
	}
	chosen, err := ChosenPartitions(ctx, l, only)
	if err != nil {
		return nil, err
	}
	current := rowsByPlace(all)
	for i, r := range chosen {
		if now, ok := current[r.TopicPartition]; ok {
			chosen[i] = now
		}
	}
	return planMoves(NewPlanner(brokers, AfterMoves(all)), chosen, allowed, c.Int("replication-factor"))
}

// planMoves places each partition; size 0 keeps the number of replicas.
func planMoves(p *Planner, chosen []PartitionRow, allowed func(int32) bool, size int) ([]ReplicaMove, error) {
	var moves []ReplicaMove
	for _, r := range chosen {
		want := cmp.Or(size, len(r.Target()))
		to := p.Place(PartitionRow{Replicas: r.Target()}, allowed, want)
		if len(to) < want {
			return nil, &exit.Error{
				Status: exit.Precondition, Text: fmt.Sprintf("%s-%d: %d replicas do not fit on %d brokers", r.Topic, r.Partition, want, len(to)),
				Advice: "allow more brokers, or fewer replicas with -r",
			}
		}
		moves = appendMove(moves, r, to)
	}
	return moves, nil
}

// AfterMoves returns the partitions as they will be when the running reassignments are complete. Plans start from there.
func AfterMoves(rows []PartitionRow) []PartitionRow {
	out := make([]PartitionRow, len(rows))
	for i, r := range rows {
		out[i] = PartitionRow{TopicPartition: r.TopicPartition, Replicas: r.Target()}
	}
	return out
}

// appendMove adds a move unless the partition is already there. One that is still on its way is added, so that a repeated
// command waits for it.
func appendMove(moves []ReplicaMove, r PartitionRow, to []int32) []ReplicaMove {
	if !r.moving() && slices.Equal(to, r.Replicas) {
		return moves
	}
	return append(moves, ReplicaMove{r.TopicPartition, r.Origin(), to, "planned"})
}

func movesOfFile(ctx context.Context, l *admin.Client, file string) ([]ReplicaMove, error) {
	var f ReassignmentFile
	if err := ui.ReadJSONFile(l.Session, file, &f); err != nil {
		return nil, err
	}
	plan := f.Plan()
	rows, err := CheckPlan(ctx, l, plan)
	if err != nil {
		return nil, exit.About(ui.InputName(file), err)
	}
	if len(plan.Dirs) > 0 {
		return nil, exit.Usagef("%s chooses log directories, which kctl kafka-reassign-partitions --execute moves replicas to", file)
	}
	var moves []ReplicaMove
	for _, r := range rows {
		moves = appendMove(moves, r, plan.Replicas[r.TopicPartition])
	}
	return moves, nil
}

// carryOut starts the moves with --yes, else says what they would be.
func carryOut(ctx context.Context, l *admin.Client, c *cli.Context, moves []ReplicaMove) ([]ReplicaMove, error) {
	if len(moves) == 0 {
		l.Session.Say("nothing to move")
		return nil, nil
	}
	if c.Bool("yes") {
		err := StartMoves(ctx, l, moves)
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

func partitionRebalance(s *ui.Session, c *cli.Context) ([]ReplicaMove, error) {
	if err := cmp.Or(cmdline.NeedArgs(c, 0, 0, ""), cmdline.CheckDryRun(c)); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	brokers, err := BrokerPlaces(ctx, l)
	if err != nil {
		return nil, err
	}
	before, err := PartitionRows(ctx, l, nil, true)
	if err != nil {
		return nil, err
	}
	after := AfterMoves(before)
	p := NewPlanner(brokers, after)
	was := p.balance()
	p.even(after)
	var moves []ReplicaMove
	for i := range after {
		moves = appendMove(moves, before[i], after[i].Replicas)
	}
	if len(moves) > 0 {
		s.Say("%s -> %s", was, p.balance())
	}
	return carryOut(ctx, l, c, moves)
}

// balance is "replicas 52/31/39, leaders 10/20/11" by broker.
func (p *Planner) balance() string {
	var replicas, leaders []string
	for _, b := range p.brokers {
		replicas, leaders = append(replicas, fmt.Sprint(p.replicas[b.ID])), append(leaders, fmt.Sprint(p.leaders[b.ID]))
	}
	return "replicas " + strings.Join(replicas, "/") + ", leaders " + strings.Join(leaders, "/")
}
