package groupcmd

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/groupops"
)

const shareNoun = "share-group"

// ShareCommand is `kctl share-group`: the commands of `kctl group`, restricted to share groups,
// and a worker.
func ShareCommand(s *ui.Session) *cli.Command {
	adapt := func(c *cli.Command, about string, arguments ...string) *cli.Command {
		for i, a := range arguments {
			arguments[i] = "kctl " + shareNoun + " " + c.Name + a
		}
		c.Description = cmdline.BuildDescription(about, arguments...)
		c.Flags = slices.DeleteFunc(c.Flags, func(f cli.Flag) bool {
			return slices.Contains([]string{"type", "history", "live"}, f.Names()[0])
		})
		return c
	}
	return &cli.Command{
		Name:  shareNoun,
		Usage: "inspect and delete share groups (work queues), reset their offsets, and run a worker",
		Subcommands: []*cli.Command{
			adapt(groupListCommand(s), "Lists share groups with their state, member count and lag.",
				"", " --state Empty -o name"),
			adapt(groupDescribeCommand(s), "Shows each share group's start offset and lag by partition. The start "+
				"offset appears as the committed offset: all records before it have been accepted or discarded.\n\n"+
				"Lag is the number of later records that have not been accepted or discarded, including those that "+
				"are waiting for a retry backoff or the delivery delay. Time lag is how long an unprocessed record "+
				"has been due for delivery.", " jobs", " jobs --members"),
			adapt(groupWatchCommand(s), "Shows a share group's lag at regular intervals. The rate shows how fast the "+
				"group's start offset advances.", " jobs", " jobs --every 10s -n 6 -o jsonl"),
			adapt(groupResetCommand(s), "Resets a share group's start offsets, which discards all acknowledgements "+
				"and delivery counts from the new offset onward. The group must have no members. If the group does "+
				"not exist, it is created.\n\n"+
				"Targets (--to): "+groupops.ResetTargetSyntax+".",
				" jobs --to @-1h", " jobs --to start --topic orders --allow-new-topics --yes"),
			adapt(groupDeleteCommand(s), "Deletes share groups and their offsets. A group must have no members. The "+
				"command asks for confirmation; use --yes in scripts.", " jobs --dry-run", " jobs --yes"),
			adapt(groupDeleteOffsetsCommand(s), "Deletes a share group's offsets for the specified topics. The group "+
				"must have no members, and offsets can be deleted only for whole topics.",
				" jobs --topic orders --dry-run", " jobs --topic orders --yes"),
			workCommand(s),
		},
	}
}

func shareGroupColumns() []output.Column[groupops.ConsumerGroup] {
	return []output.Column[groupops.ConsumerGroup]{
		{
			Key: "waiting", Doc: "number of share group records that are waiting for a retry backoff, the delivery " +
				"delay or a write to the dead-letter topic; null if unknown",
			Value: func(g groupops.ConsumerGroup) any { return g.DelayedRecordCount() },
		},
		{
			Key: "given_up", Doc: "number of records that a share group has discarded since its last reset; null if unknown",
			Value: func(g groupops.ConsumerGroup) any { return g.DiscardedRecordCount() },
		},
	}
}

func sharePartitionColumns() []output.Column[groupops.GroupPartition] {
	return []output.Column[groupops.GroupPartition]{
		{Key: "waiting", Right: true, Value: func(p groupops.GroupPartition) any { return p.Waiting }},
		{
			Key: "given_up", Head: "GIVEN UP", Right: true,
			Value: func(p groupops.GroupPartition) any { return p.Discarded },
		},
		{Key: "window_full", Head: "WINDOW FULL", Value: func(p groupops.GroupPartition) any { return p.WindowFull }},
	}
}

// isShareGroupCommand reports whether the command runs under `kctl share-group`.
func isShareGroupCommand(c *cli.Context) bool {
	return slices.ContainsFunc(c.Lineage(), func(c *cli.Context) bool { return c.Command != nil && c.Command.Name == shareNoun })
}

// requireShareGroups returns an error if the command runs under `kctl share-group` and an argument
// names a group of another type.
func requireShareGroups(ctx context.Context, l *admin.Client, c *cli.Context) error {
	if !isShareGroupCommand(c) {
		return nil
	}
	return groupops.RequireType(ctx, l.OpsClient(), groupops.TypeShare, c.Args().Slice())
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
