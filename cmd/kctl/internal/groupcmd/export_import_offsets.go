package groupcmd

import (
	"cmp"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/offsetsfile"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/groupops"
)

func groupExportCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "export",
		Usage:     "export the committed offsets of groups",
		ArgsUsage: "GROUP...",
		Description: cmdline.BuildDescription("Prints the committed offsets of groups, by default as one line of JSON per "+
			"partition. Restore them with kctl group import.\n\n"+
			"kctl group import and kctl kafka-consumer-groups --from-file also accept the output of -o json and -o csv. "+
			"This CSV therefore does not escape text that a spreadsheet would read as a formula.",
			"kctl group export billing > offsets.jsonl",
			"kctl group export billing -o csv --no-headers"),
		Flags: cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()),
		Action: func(c *cli.Context) error {
			if c.String("output") == "" {
				if err := c.Set("output", "jsonl"); err != nil {
					return err
				}
			}
			return output.PrintListAction(s, offsetColumns(), groupExport)(c)
		},
	})
}

func offsetColumns() []output.Column[groupops.SavedOffset] {
	return []output.Column[groupops.SavedOffset]{
		{Key: "group", RawCSV: true, Doc: "the group", Value: func(o groupops.SavedOffset) any { return o.Group }},
		{Key: "topic", RawCSV: true, Doc: "the topic", Value: func(o groupops.SavedOffset) any { return o.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(o groupops.SavedOffset) any { return o.Partition },
		},
		{
			Key: "offset", Right: true, Doc: "the committed offset, which is the next offset to read",
			Value: func(o groupops.SavedOffset) any { return o.Offset },
		},
		{
			Key: "leader_epoch", Wide: true, Right: true, Doc: "leader epoch of the preceding record; -1 if unknown",
			Value: func(o groupops.SavedOffset) any { return o.LeaderEpoch },
		},
		{
			Key: "metadata", RawCSV: true, Doc: "metadata that the consumer committed with the offset",
			Value: func(o groupops.SavedOffset) any { return o.Metadata },
		},
	}
}

func groupExport(s *ui.Session, c *cli.Context) ([]groupops.SavedOffset, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "group"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	var out []groupops.SavedOffset
	err = exit.ForEach(c.Args().Slice(), func(group string) error {
		fetched, err := groupops.FetchOffsets(ctx, l.OpsClient(), group)
		if err != nil {
			return exit.Wrap("group "+group, err)
		}
		n := len(out)
		for _, o := range fetched.Sorted() {
			if o.Err == nil && o.At >= 0 {
				out = append(out, groupops.SavedOffset{
					Group: group, Topic: o.Topic, Partition: o.Partition, Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata,
				})
			}
		}
		if len(out) == n {
			return &exit.Error{Status: exit.NotFound, Text: "group " + group + " has no committed offsets"}
		}
		return nil
	})
	return out, err
}

func groupImportCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDryRunByDefault.Command(&cli.Command{
		Name:      "import",
		Usage:     "import committed offsets from a file (dry run unless --yes is specified)",
		ArgsUsage: "[GROUP]",
		Description: cmdline.BuildDescription("Sets the committed offsets of groups from the output of kctl group export, or "+
			"from a Kafka CSV file. Nothing is changed if a group has members or a partition does not exist.\n\n"+
			"CSV rows are topic,partition,offset or group,topic,partition,offset. Header rows and files saved by "+
			"spreadsheet applications are accepted.\n\n"+
			"With GROUP, only that group is changed. If the file has rows for that group, only those rows are used; "+
			"otherwise, all rows are applied to GROUP. The command warns if it skips rows, or if a group in the file "+
			"does not exist yet.\n\n"+
			"An offset outside a partition's log is adjusted to the log start or end offset, and the output notes "+
			"the adjustment.",
			"kctl group import --file offsets.jsonl",
			"kctl group import billing-copy --file offsets.jsonl --yes"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "read from `FILE` (default: -, which is stdin)"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, slices.Concat([]output.Column[groupops.OffsetChange]{
			{Key: "group", Doc: "the group", Value: func(m groupops.OffsetChange) any { return m.Group }},
		}, offsetChangeColumns()), groupImport),
	})
}

func groupImport(s *ui.Session, c *cli.Context) ([]groupops.OffsetChange, error) {
	if err := cmdline.CheckArgCount(c, 0, 1, "group"); err != nil {
		return nil, err
	}
	file, err := offsetsfile.Read(s, cmp.Or(c.String("file"), "-"))
	if err != nil {
		return nil, err
	}
	groups := slices.Sorted(maps.Keys(file))
	if c.Args().First() != "" {
		groups = c.Args().Slice()
	} else if file[""] != nil {
		return nil, exit.Usagef("line %d of the input does not specify a group; pass GROUP as an argument", file[""][0].Line)
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	file.WarnOfOtherGroups(l.OpsClient(), groups)
	changes, err := groupops.PlanOffsetImport(ctx, l.OpsClient(), file, groups)
	if err != nil {
		return changes, err
	}
	_, err = l.Run(c, groupops.CommitOffsetsChange(l.OpsClient(), changes))
	return changes, err
}
