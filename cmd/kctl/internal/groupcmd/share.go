package groupcmd

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

const shareNoun = "share-group"

// ShareCommand is `kctl share-group`: the commands of `kctl group`, restricted to share groups.
func ShareCommand(s *ui.Session) *cli.Command {
	adapt := func(c *cli.Command, about string, arguments ...string) *cli.Command {
		for i, a := range arguments {
			arguments[i] = "kctl " + shareNoun + " " + c.Name + a
		}
		c.Description = cmdline.Describe(about, arguments...)
		c.Flags = slices.DeleteFunc(c.Flags, func(f cli.Flag) bool { return f.Names()[0] == "type" || f.Names()[0] == "history" })
		return c
	}
	return &cli.Command{
		Name:  shareNoun,
		Usage: "list, describe and watch share groups (work queues); move and delete their offsets",
		Subcommands: []*cli.Command{
			adapt(groupListCommand(s), "", "", " --state Empty -o name"),
			adapt(groupDescribeCommand(s), "The committed offset of a share group is its start offset: all records before it are done. "+
				"Lag counts the later records that are not done. Time lag is the age of the record at the start offset.", " jobs", " jobs --members"),
			adapt(groupWatchCommand(s), "The rate is that of the start offset.", " jobs", " jobs --every 10s -n 6 -o jsonl"),
			adapt(groupResetCommand(s), "The group must have no members. A reset forgets acknowledgements and delivery counts from the new "+
				"offset on. It creates a group that does not exist.\n\nTargets (--to): "+targetGrammar+".",
				" jobs --to @-1h", " jobs --to start --topic orders --allow-new-topics --yes"),
			adapt(groupDeleteCommand(s), "The group must have no members. Asks first; scripts say --yes.", " jobs --dry-run", " jobs --yes"),
			adapt(groupDeleteOffsetsCommand(s), "The group must have no members, and only whole topics can be deleted.",
				" jobs --topic orders --dry-run", " jobs --topic orders --yes"),
		},
	}
}

// onlyShare reports whether the command runs under `kctl share-group`.
func onlyShare(c *cli.Context) bool {
	return slices.ContainsFunc(c.Lineage(), func(c *cli.Context) bool { return c.Command != nil && c.Command.Name == shareNoun })
}

// checkTypes refuses arguments of `kctl share-group` that name other groups.
func checkTypes(ctx context.Context, l *admin.Client, c *cli.Context) error {
	if !onlyShare(c) {
		return nil
	}
	return RequireType(ctx, l, Share, c.Args().Slice())
}

// open is admin.Open followed by checkTypes.
func open(s *ui.Session, c *cli.Context) (*admin.Client, context.Context, func(), error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err == nil {
		if err = checkTypes(ctx, l, c); err != nil {
			closeClient()
		}
	}
	return l, ctx, closeClient, err
}

func describeShare(ctx context.Context, l *admin.Client, groups []*ConsumerGroup) error {
	described, err := l.Admin.DescribeShareGroups(ctx, idsOf(groups)...)
	for _, g := range groups {
		d, ok := described[g.ID]
		if err := exit.ItemError(ok, d.Err, err); err != nil {
			return exit.About("group "+g.ID, err)
		}
		g.State, g.Assignor, g.Epoch, g.TargetEpoch = d.GroupState, d.Assignor, &d.GroupEpoch, &d.AssignmentEpoch
		for _, m := range d.Members {
			g.addMember(GroupMember{ID: m.MemberID, Client: m.ClientID, Host: m.ClientHost, Protocol: Share, Epoch: &m.MemberEpoch}, m.Assignment)
		}
	}
	return nil
}

// isShare reports false after any error. The coordinator then refuses what is meant for another type of group.
func isShare(ctx context.Context, l *admin.Client, group string) bool {
	return describeShare(ctx, l, []*ConsumerGroup{{ID: group}}) == nil
}

// shareOffsets returns the start offsets of a share group, also in the form of committed offsets.
func shareOffsets(ctx context.Context, l *admin.Client, group string) (starts kadm.ShareOffsets, fetched kadm.OffsetResponses, err error) {
	err = retryCoordinator(ctx, func() error {
		described, err := l.Admin.DescribeShareGroupOffsets(ctx, group)
		d, ok := described[group]
		if err := exit.ItemError(ok, d.Err, err); err != nil {
			return err
		}
		starts, fetched = d.Offsets, kadm.OffsetResponses{}
		for topic, partitions := range starts {
			for p, o := range partitions {
				start := kadm.Offset{Topic: topic, Partition: p, At: o.StartOffset, LeaderEpoch: o.LeaderEpoch}
				fetched.Add(kadm.OffsetResponse{Offset: start, Err: o.Err})
			}
		}
		return fetchError(fetched)
	})
	return starts, fetched, err
}

// sharePartitions keeps the broker's lag, which leaves out records that were acknowledged out of order.
func sharePartitions(ctx context.Context, l *admin.Client, g *ConsumerGroup) ([]GroupPartition, error) {
	starts, fetched, err := shareOffsets(ctx, l, g.ID)
	partitions := partitionsOf(g, fetched)
	for i, p := range partitions {
		if lag := starts[p.Topic][p.Partition].Lag; p.Committed != nil && lag >= 0 {
			partitions[i].Lag = &lag
		}
	}
	return partitions, err
}

// alterShareOffsets answers like a commit.
func alterShareOffsets(ctx context.Context, l *admin.Client, group string, offsets kadm.Offsets) (kadm.OffsetResponses, error) {
	altered, err := l.Admin.AlterShareGroupOffsets(ctx, group, offsets)
	resp := kadm.OffsetResponses{}
	for topic, partitions := range altered {
		for p, err := range partitions {
			resp.Add(kadm.OffsetResponse{Offset: offsets[topic][p], Err: err})
		}
	}
	return resp, err
}

// CheckWholeTopics refuses to delete single partitions of a share group, which the protocol cannot express.
func CheckWholeTopics(ctx context.Context, l *admin.Client, group string, only map[string][]int32) error {
	for topic, partitions := range only {
		if len(partitions) > 0 && isShare(ctx, l, group) {
			return exit.Usagef("the offsets of the share group %s can be deleted only for whole topics: write --topic %s", group, topic)
		}
	}
	return nil
}

// DeleteOffsets deletes offsets of any type of group. A share group loses whole topics: see CheckWholeTopics.
func DeleteOffsets(ctx context.Context, l *admin.Client, group string, set kadm.TopicsSet) (kadm.DeleteOffsetsResponses, error) {
	if !isShare(ctx, l, group) {
		return l.Admin.DeleteOffsets(ctx, group, set)
	}
	deleted, err := l.Admin.DeleteShareGroupOffsets(ctx, group, set.Topics()...)
	resp := kadm.DeleteOffsetsResponses{}
	for topic, err := range deleted {
		resp[topic] = map[int32]error{}
		for p := range set[topic] {
			resp[topic][p] = err
		}
	}
	return resp, err
}
