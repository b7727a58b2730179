// Package partitioncmd implements `kctl partition`, which lists partitions, runs leader elections,
// reassigns and rebalances replicas, and dismisses reports of data loss. The planning logic is in
// package partitionops.
package partitioncmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "partition",
		Usage: "list partitions, elect leaders and reassign replicas",
		Subcommands: []*cli.Command{
			partitionListCommand(s),
			partitionElectCommand(s),
			partitionDismissLossCommand(s),
			partitionReassignCommand(s),
			partitionRebalanceCommand(s),
		},
	}
}

func partitionListColumns() []output.Column[partitionops.PartitionRow] {
	list := func(get func(partitionops.PartitionRow) []int32) (
		func(partitionops.PartitionRow) any, func(partitionops.PartitionRow) string,
	) {
		return func(p partitionops.PartitionRow) any { return output.EmptyIfNil(get(p)) },
			func(p partitionops.PartitionRow) string { return output.JoinInts(get(p)) }
	}
	cols := []output.Column[partitionops.PartitionRow]{
		{Key: "topic", Doc: "the topic", Value: func(p partitionops.PartitionRow) any { return p.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(p partitionops.PartitionRow) any { return p.Partition },
		},
		{
			Key: "leader", Right: true, Doc: "the id of the leader broker; -1 if there is no leader",
			Value: func(p partitionops.PartitionRow) any { return p.Leader },
			Text: func(p partitionops.PartitionRow) string {
				if p.Leader < 0 {
					return "none"
				}
				return fmt.Sprint(p.Leader)
			},
		},
		{
			Key: "leader_epoch", Head: "EPOCH", Right: true, Doc: "the leader epoch, which increases with each leader change",
			Value: func(p partitionops.PartitionRow) any { return p.Epoch },
		},
	}
	for _, l := range []struct {
		key, doc string
		get      func(partitionops.PartitionRow) []int32
	}{
		{
			"replicas", "brokers that host a replica, with the preferred leader first",
			func(p partitionops.PartitionRow) []int32 { return p.Replicas },
		},
		{"isr", "in-sync replicas", func(p partitionops.PartitionRow) []int32 { return p.ISR }},
		{"adding", "replicas being added by a reassignment", func(p partitionops.PartitionRow) []int32 { return p.Adding }},
		{
			"removing", "replicas being removed by a reassignment",
			func(p partitionops.PartitionRow) []int32 { return p.Removing },
		},
	} {
		value, text := list(l.get)
		cols = append(cols, output.Column[partitionops.PartitionRow]{Key: l.key, Doc: l.doc, Value: value, Text: text})
	}
	return append(cols, output.Column[partitionops.PartitionRow]{
		Key: "preferred", Doc: "whether the current leader is the preferred leader",
		Value: func(p partitionops.PartitionRow) any { return p.HasPreferredLeader() }, Wide: true,
	})
}

func partitionListCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "list",
		Usage:     "list partitions with their leaders, replicas and issues",
		ArgsUsage: "[TOPIC...]",
		Description: cmdline.BuildDescription("Lists partitions with their leader, replicas and in-sync replicas. Use the "+
			"flags to find offline or under-replicated partitions.",
			"kctl partition list orders",
			"kctl partition list --leaderless",
			"kctl partition list --moving -o json"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "leaderless", Usage: "list only partitions without a leader"},
			&cli.BoolFlag{Name: "under-replicated", Usage: "list only partitions with out-of-sync replicas"},
			&cli.BoolFlag{Name: "not-preferred", Usage: "list only partitions that are not led by their preferred leader"},
			&cli.BoolFlag{Name: "moving", Usage: "list only partitions that are being reassigned"},
			&cli.BoolFlag{Name: "internal", Usage: "include internal topics"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, partitionListColumns(), func(s *ui.Session,
			c *cli.Context,
		) ([]partitionops.PartitionRow, error) {
			l, ctx, closeClient, err := admin.Open(s, c)
			if err != nil {
				return nil, err
			}
			defer closeClient()
			rows, err := listedPartitions(ctx, l, c)
			return slices.DeleteFunc(rows, func(p partitionops.PartitionRow) bool {
				return c.Bool("leaderless") && p.Leader >= 0 || c.Bool("under-replicated") && !p.UnderReplicated() ||
					c.Bool("not-preferred") && p.HasPreferredLeader() || c.Bool("moving") && !p.Reassigning()
			}), err
		}),
	})
}

// listedPartitions returns the rows of `kctl partition list`. It requires the running reassignments
// only for --moving, so that the list works without a controller.
func listedPartitions(ctx context.Context, l *admin.Client, c *cli.Context) ([]partitionops.PartitionRow, error) {
	if c.Bool("moving") {
		return partitionops.PartitionRows(ctx, l.OpsClient(), c.Args().Slice(), c.Bool("internal"))
	}
	topics, err := l.Topics(ctx, c.Args().Slice(), c.Bool("internal"))
	if err != nil {
		return nil, err
	}
	return partitionops.WithReassignments(partitionops.RowsFromMetadata(topics), partitionops.ListReassignmentsOrWarn(ctx, l.OpsClient())), nil
}

// electionRow is the outcome of an election.
type electionRow struct {
	ops.TopicPartition
	kind, status, message string
}

func partitionElectCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[electionRow]{
		{Key: "topic", Doc: "the topic", Value: func(e electionRow) any { return e.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(e electionRow) any { return e.Partition }},
		{Key: "election", Doc: "election type: preferred or unclean", Value: func(e electionRow) any { return e.kind }},
		{
			Key: "status", Doc: "done, planned (with --dry-run), unchanged (no election was needed) or failed",
			Value: func(e electionRow) any { return e.status },
		},
		{Key: "message", Doc: "the reason for a failure; otherwise empty", Value: func(e electionRow) any { return e.message }},
	}
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "elect",
		Usage:     "run a preferred or unclean leader election",
		ArgsUsage: "TOPIC[:P,P]... | --all",
		Description: cmdline.BuildDescription("Moves the leadership of partitions back to their preferred leaders. With "+
			"--unclean, elects an out-of-sync replica for partitions that have no in-sync replica left, which loses "+
			"acknowledged records. An unclean election asks for confirmation; use --yes in scripts.",
			"kctl partition elect --all",
			"kctl partition elect orders:0,1",
			"kctl partition elect --unclean orders:1"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "preferred", Usage: "elect the first replica of each partition, if it is in sync " +
				"(the default)"},
			&cli.BoolFlag{Name: "unclean", Usage: "elect any live replica if the leader is offline or cannot serve " +
				"the partition"},
			&cli.BoolFlag{Name: "all", Usage: "select all partitions of all topics"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, cols, partitionElect),
	})
}

func partitionElect(s *ui.Session, c *cli.Context) ([]electionRow, error) {
	how, kind := kadm.ElectPreferredReplica, "preferred"
	if c.Bool("unclean") {
		if c.Bool("preferred") {
			return nil, exit.Usagef("--preferred and --unclean cannot be used together")
		}
		how, kind = kadm.ElectLiveReplica, "unclean"
	}
	only, err := selectedPartitions(c)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	chosen, err := partitionops.SelectPartitions(ctx, l.OpsClient(), only)
	if err != nil {
		return nil, err
	}
	needless := partitionops.ElectionNotNeeded(ctx, l.OpsClient(), how)
	if len(only) == 0 {
		chosen = slices.DeleteFunc(chosen, needless)
	}
	if len(chosen) == 0 {
		s.Info("no partition needs an election")
		return nil, nil
	}
	set, results := kadm.TopicsSet{}, map[ops.TopicPartition]error{}
	var losses []string
	for _, p := range chosen {
		set.Add(p.Topic, p.Partition)
		if needless(p) {
			results[p.TopicPartition] = kerr.ElectionNotNeeded
		}
		if how == kadm.ElectLiveReplica {
			losses = append(losses, p.String()+" loses any records that exist only on unreachable brokers")
		}
	}
	status, err := l.Run(c, ops.Change{
		Losses: ops.KnownLosses(losses...), ApprovalWord: chosen[0].Topic, Confirm: l.WaitForMetadata,
		Apply: func(ctx context.Context) (err error) {
			results, err = partitionops.ElectLeaders(ctx, l.OpsClient(), how, set)
			return err
		},
	})
	if status == ops.ChangeFailed {
		return nil, err
	}
	var out []electionRow
	rejected := exit.ForEach(chosen, func(p partitionops.PartitionRow) error {
		row := electionRow{TopicPartition: p.TopicPartition, kind: kind, status: status}
		err := results[p.TopicPartition]
		switch {
		case errors.Is(err, kerr.ElectionNotNeeded):
			row.status, err = ops.ChangeUnchanged, nil
		case err != nil:
			row.status, row.message = ops.ChangeFailed, exit.ErrorText(err)
		}
		out = append(out, row)
		return exit.Wrap(p.String(), err)
	})
	return out, cmp.Or(rejected, err)
}
