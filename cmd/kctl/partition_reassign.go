package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// exitChanges is the status of a dry run that found something to do, with --detailed-exitcode.
const exitChanges = 11

func replicaMoveColumns() []column[replicaMove] {
	return []column[replicaMove]{
		{key: "topic", doc: "the topic", value: func(m replicaMove) any { return m.topic }},
		{key: "partition", head: "P", right: true, doc: "the partition", value: func(m replicaMove) any { return m.partition }},
		{key: "from", doc: "replicas before, the preferred leader first", value: func(m replicaMove) any { return notNull(m.from) }, text: func(m replicaMove) string { return joinInts(m.from) }},
		{key: "to", doc: "replicas after", value: func(m replicaMove) any { return notNull(m.to) }, text: func(m replicaMove) string { return joinInts(m.to) }},
		{key: "copied_to", doc: "brokers that must copy the partition", value: func(m replicaMove) any { return notNull(m.moved()) }, text: func(m replicaMove) string { return joinInts(m.moved()) }},
		{key: "status", doc: "planned, started, done, running, cancelled, failed", value: func(m replicaMove) any { return m.status }},
	}
}

func moveFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it"},
		&cli.BoolFlag{Name: "dry-run", Usage: "say what would happen, change nothing (the default)"},
		&cli.BoolFlag{Name: "wait", Usage: "wait until the replicas have moved, as long as --timeout"},
		&cli.BoolFlag{Name: "detailed-exitcode", Usage: "exit with 11 when a dry run finds something to do"},
	}
}

func partitionReassignCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:      "reassign",
		Usage:     "move partitions to other brokers, or change how many replicas they have; a dry run unless --yes is given",
		ArgsUsage: "TOPIC[:P,P]... | --all | --file FILE | --status [TOPIC[:P,P]...] | --cancel [TOPIC[:P,P]...]",
		Description: describe("Replicas stay where they are if they may; missing ones go to the brokers with the fewest replicas, in different racks if there are any.",
			"kctl partition reassign orders --to 2,3 -r 2",
			"kctl partition reassign orders payments -r 3 --yes --wait",
			"kctl partition reassign --all --away-from 3 --yes",
			"kctl partition reassign --status"),
		Flags: flagSet(append([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "only to brokers `B,B`"},
			&cli.IntFlag{Name: "replication-factor", Aliases: []string{"r"}, Usage: "`N` replicas of each partition"},
			&cli.IntFlag{Name: "away-from", Usage: "off broker `B`"},
			&cli.StringFlag{Name: "file", Usage: "as `FILE` says, in the format of Kafka's kafka-reassign-partitions"},
			&cli.BoolFlag{Name: "all", Usage: "all partitions of all topics"},
			&cli.BoolFlag{Name: "status", Usage: "list the reassignments that run"},
			&cli.BoolFlag{Name: "cancel", Usage: "stop those that run: replicas stay where they were"},
		}, moveFlags()...), outputFlags(), clientFlags()),
		Action: listing(s, replicaMoveColumns(), s.partitionReassign),
	}
}

// checkReassign refuses what contradicts itself before anything is asked.
func checkReassign(c *cli.Context) error {
	modes := 0
	for _, set := range []bool{c.Bool("status"), c.Bool("cancel"), c.String("file") != "", c.IsSet("to") || c.IsSet("replication-factor") || c.IsSet("away-from")} {
		if set {
			modes++
		}
	}
	switch {
	case modes > 1:
		return usage("--status, --cancel, --file and where to move (--to, -r, --away-from) exclude each other")
	case c.Bool("all") && c.Args().Len() > 0:
		return usage("--all and the names of topics contradict each other")
	case c.IsSet("replication-factor") && (c.Int("replication-factor") < 1 || c.Int("replication-factor") > math.MaxInt16):
		return usage("--replication-factor is at least 1")
	case c.String("file") != "" && (c.Bool("all") || c.Args().Len() > 0):
		return usage("--file names the partitions: give no others")
	case c.Bool("status") || c.Bool("cancel") || c.String("file") != "":
		return nil
	case c.Bool("all") == (c.Args().Len() > 0):
		return usage("give partitions as TOPIC or TOPIC:P,P, or --all, or --file")
	case modes == 0:
		return usage("where to? give --to B,B or -r N or --away-from B")
	}
	return nil
}

func (s *session) partitionReassign(c *cli.Context) ([]replicaMove, error) {
	if err := cmp.Or(checkReassign(c), checkDryRun(c)); err != nil {
		return nil, err
	}
	only, err := parseTopicPartitions(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	if c.Bool("status") || c.Bool("cancel") {
		return l.showOrCancel(ctx, c, only)
	}
	moves, err := l.planReassign(ctx, c, only)
	if err != nil {
		return nil, err
	}
	return l.carryOut(ctx, c, moves)
}

func (l *link) showOrCancel(ctx context.Context, c *cli.Context, only map[string][]int32) ([]replicaMove, error) {
	if _, err := l.chosenPartitions(ctx, only); err != nil { // a mistyped name must not read as "nothing is moving"
		return nil, err
	}
	moves, err := l.runningMoves(ctx, only)
	switch {
	case err != nil:
	case len(moves) == 0:
		l.s.say("no reassignment is running")
	case c.Bool("cancel") && c.Bool("yes"):
		err = l.cancelMoves(ctx, moves)
	case c.Bool("cancel"):
		l.s.say("dry run: nothing changed; add --yes to cancel these")
	case c.Bool("wait"):
		err = l.waitForMoves(ctx, moves)
	}
	return moves, err
}

// runningMoves are the reassignments that run, of the partitions in only unless that is empty.
func (l *link) runningMoves(ctx context.Context, only map[string][]int32) ([]replicaMove, error) {
	running, err := l.reassignments(ctx)
	if err != nil {
		return nil, err
	}
	var out []replicaMove
	for tp, r := range running {
		if wanted, named := only[tp.topic]; len(only) > 0 && (!named || len(wanted) > 0 && !slices.Contains(wanted, tp.partition)) {
			continue
		}
		out = append(out, replicaMove{tp, without(r.Replicas, r.AddingReplicas), without(r.Replicas, r.RemovingReplicas), "running"})
	}
	slices.SortFunc(out, func(a, b replicaMove) int { return a.compare(b.topicPartition) })
	return out, nil
}

func (l *link) planReassign(ctx context.Context, c *cli.Context, only map[string][]int32) ([]replicaMove, error) {
	if file := c.String("file"); file != "" {
		return l.movesOfFile(ctx, file)
	}
	to, err := parsePartitions(c.String("to"))
	if err != nil {
		return nil, usage("--to %s: want broker ids such as 2,3,4", c.String("to"))
	}
	brokers, err := l.brokerPlaces(ctx)
	if err != nil {
		return nil, err
	}
	allowed := func(b int32) bool {
		return (len(to) == 0 || slices.Contains(to, b)) && (!c.IsSet("away-from") || b != int32(c.Int("away-from"))) &&
			slices.ContainsFunc(brokers, func(p brokerPlace) bool { return p.id == b })
	}
	for _, b := range to {
		if !slices.ContainsFunc(brokers, func(p brokerPlace) bool { return p.id == b }) {
			return nil, &failure{status: exitNotFound, text: fmt.Sprintf("there is no live broker %d", b)}
		}
	}
	all, err := l.partitionRows(ctx, nil, true)
	if err != nil {
		return nil, err
	}
	chosen, err := l.chosenPartitions(ctx, only)
	if err != nil {
		return nil, err
	}
	current := rowsByPlace(all)
	for i, r := range chosen {
		if now, ok := current[r.topicPartition]; ok {
			chosen[i] = now
		}
	}
	return planMoves(newPlanner(brokers, afterMoves(all)), chosen, allowed, c.Int("replication-factor"))
}

// planMoves places each partition; size 0 keeps the number of replicas.
func planMoves(p *planner, chosen []partitionRow, allowed func(int32) bool, size int) ([]replicaMove, error) {
	var moves []replicaMove
	for _, r := range chosen {
		want := cmp.Or(size, len(r.target()))
		to := p.place(partitionRow{replicas: r.target()}, allowed, want)
		if len(to) < want {
			return nil, &failure{
				status: exitCondition, text: fmt.Sprintf("%s-%d: %d replicas do not fit on %d brokers", r.topic, r.partition, want, len(to)),
				advice: "allow more brokers, or fewer replicas with -r",
			}
		}
		moves = appendMove(moves, r, to)
	}
	return moves, nil
}

// afterMoves returns the partitions as they will be when the running reassignments are complete. Plans start from there.
func afterMoves(rows []partitionRow) []partitionRow {
	out := make([]partitionRow, len(rows))
	for i, r := range rows {
		out[i] = partitionRow{topicPartition: r.topicPartition, replicas: r.target()}
	}
	return out
}

// appendMove adds a move unless the partition is already there. One that is still on its way is added, so that a repeated
// command waits for it.
func appendMove(moves []replicaMove, r partitionRow, to []int32) []replicaMove {
	if !r.moving() && slices.Equal(to, r.replicas) {
		return moves
	}
	return append(moves, replicaMove{r.topicPartition, r.origin(), to, "planned"})
}

func (l *link) movesOfFile(ctx context.Context, file string) ([]replicaMove, error) {
	var f reassignmentFile
	if err := readJSONFile(l.s, file, &f); err != nil {
		return nil, err
	}
	plan := f.plan()
	rows, err := l.checkPlan(ctx, plan)
	if err != nil {
		return nil, about(inputName(file), err)
	}
	if len(plan.dirs) > 0 {
		return nil, usage("%s chooses log directories, which kctl kafka-reassign-partitions --execute moves replicas to", file)
	}
	var moves []replicaMove
	for _, r := range rows {
		moves = appendMove(moves, r, plan.replicas[r.topicPartition])
	}
	return moves, nil
}

// checkDryRun is for commands that are dry runs unless --yes is given.
func checkDryRun(c *cli.Context) error {
	if c.Bool("yes") && c.Bool("dry-run") {
		return usage("--yes and --dry-run contradict each other")
	}
	return nil
}

// carryOut starts the moves with --yes, else says what they would be.
func (l *link) carryOut(ctx context.Context, c *cli.Context, moves []replicaMove) ([]replicaMove, error) {
	if len(moves) == 0 {
		l.s.say("nothing to move")
		return nil, nil
	}
	if c.Bool("yes") {
		err := l.startMoves(ctx, moves)
		if err == nil && c.Bool("wait") {
			err = l.waitForMoves(ctx, moves)
		}
		return moves, err
	}
	l.s.say("dry run: nothing changed; add --yes to move")
	if c.Bool("detailed-exitcode") {
		return moves, &failure{status: exitChanges, text: fmt.Sprintf("%d partitions would move", len(moves))}
	}
	return moves, nil
}

func partitionRebalanceCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:  "rebalance",
		Usage: "spread replicas and leaders evenly over the brokers; a dry run unless --yes is given",
		Description: describe("Moves as few replicas as it takes to have the brokers differ by one at most, keeps replicas in different racks, and then spreads the preferred leaders. "+
			"Afterwards, `kctl partition elect --all` has them lead.",
			"kctl partition rebalance",
			"kctl partition rebalance --detailed-exitcode -o json",
			"kctl partition rebalance --yes --wait --timeout 1h"),
		Flags:  flagSet(moveFlags(), outputFlags(), clientFlags()),
		Action: listing(s, replicaMoveColumns(), s.partitionRebalance),
	}
}

func (s *session) partitionRebalance(c *cli.Context) ([]replicaMove, error) {
	if err := cmp.Or(needArgs(c, 0, 0, ""), checkDryRun(c)); err != nil {
		return nil, err
	}
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	brokers, err := l.brokerPlaces(ctx)
	if err != nil {
		return nil, err
	}
	before, err := l.partitionRows(ctx, nil, true)
	if err != nil {
		return nil, err
	}
	after := afterMoves(before)
	p := newPlanner(brokers, after)
	was := p.balance()
	p.even(after)
	var moves []replicaMove
	for i := range after {
		moves = appendMove(moves, before[i], after[i].replicas)
	}
	if len(moves) > 0 {
		s.say("%s -> %s", was, p.balance())
	}
	return l.carryOut(ctx, c, moves)
}

// balance is "replicas 52/31/39, leaders 10/20/11" by broker.
func (p *planner) balance() string {
	var replicas, leaders []string
	for _, b := range p.brokers {
		replicas, leaders = append(replicas, fmt.Sprint(p.replicas[b.id])), append(leaders, fmt.Sprint(p.leaders[b.id]))
	}
	return "replicas " + strings.Join(replicas, "/") + ", leaders " + strings.Join(leaders, "/")
}
