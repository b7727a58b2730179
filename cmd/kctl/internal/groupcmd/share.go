package groupcmd

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops/groupops"
)

const shareNoun = "share-group"

// ShareCommand is `kctl share-group`: the commands of `kctl group`, restricted to share groups,
// and a worker.
func ShareCommand(s *ui.Session) *cli.Command {
	adapt := func(c *cli.Command, about string, arguments ...string) *cli.Command {
		for i, a := range arguments {
			arguments[i] = "kctl " + shareNoun + " " + c.Name + a
		}
		c.Description = cmdline.Describe(about, arguments...)
		c.Flags = slices.DeleteFunc(c.Flags, func(f cli.Flag) bool {
			return slices.Contains([]string{"type", "history", "live"}, f.Names()[0])
		})
		return c
	}
	return &cli.Command{
		Name:  shareNoun,
		Usage: "list, describe and watch share groups (work queues); move and delete their offsets; run a worker",
		Subcommands: []*cli.Command{
			adapt(groupListCommand(s), "", "", " --state Empty -o name"),
			adapt(groupDescribeCommand(s), "The committed offset of a share group is its start offset: all records before it are done. "+
				"Lag counts the later records that are not done, also those that wait. "+
				"Time lag is for how long one of them has been due.", " jobs", " jobs --members"),
			adapt(groupWatchCommand(s), "The rate is that of the start offset.", " jobs", " jobs --every 10s -n 6 -o jsonl"),
			adapt(groupResetCommand(s), "The group must have no members. A reset forgets acknowledgements and delivery counts from the new "+
				"offset on. It creates a group that does not exist.\n\nTargets (--to): "+groupops.TargetGrammar+".",
				" jobs --to @-1h", " jobs --to start --topic orders --allow-new-topics --yes"),
			adapt(groupDeleteCommand(s), "The group must have no members. Asks first; scripts say --yes.", " jobs --dry-run", " jobs --yes"),
			adapt(groupDeleteOffsetsCommand(s), "The group must have no members, and only whole topics can be deleted.",
				" jobs --topic orders --dry-run", " jobs --topic orders --yes"),
			workCommand(s),
		},
	}
}

func queueColumns() []output.Column[groupops.ConsumerGroup] {
	return []output.Column[groupops.ConsumerGroup]{
		{
			Key: "waiting", Doc: "records of a share group that wait for a pause, the delay or a dead letter; null if unknown",
			Value: func(g groupops.ConsumerGroup) any { return g.Waiting() },
		},
		{
			Key: "given_up", Doc: "records that a share group has given up since its last reset; null if unknown",
			Value: func(g groupops.ConsumerGroup) any { return g.GivenUp() },
		},
	}
}

func queuePartitionColumns() []output.Column[groupops.GroupPartition] {
	return []output.Column[groupops.GroupPartition]{
		{Key: "waiting", Right: true, Value: func(p groupops.GroupPartition) any { return p.Waiting }},
		{
			Key: "given_up", Head: "GIVEN UP", Right: true,
			Value: func(p groupops.GroupPartition) any { return p.GivenUp },
		},
		{Key: "window_full", Head: "WINDOW FULL", Value: func(p groupops.GroupPartition) any { return p.WindowFull }},
	}
}

// isShareGroupCommand reports whether the command runs under `kctl share-group`.
func isShareGroupCommand(c *cli.Context) bool {
	return slices.ContainsFunc(c.Lineage(), func(c *cli.Context) bool { return c.Command != nil && c.Command.Name == shareNoun })
}

// requireShareGroups refuses arguments of `kctl share-group` that name groups which are not share
// groups.
func requireShareGroups(ctx context.Context, l *admin.Client, c *cli.Context) error {
	if !isShareGroupCommand(c) {
		return nil
	}
	return groupops.RequireType(ctx, l.Ops(), groupops.Share, c.Args().Slice())
}

// open is admin.Open followed by requireShareGroups.
func open(s *ui.Session, c *cli.Context) (*admin.Client, context.Context, func(), error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err == nil {
		if err = requireShareGroups(ctx, l, c); err != nil {
			closeClient()
		}
	}
	return l, ctx, closeClient, err
}
