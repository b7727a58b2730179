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
	"github.com/karstlog/karst/ops/groupops"
)

func groupExportCommand(s *ui.Session) *cli.Command {
	return cmdline.Reports.Command(&cli.Command{
		Name:      "export",
		Usage:     "write the offsets of groups, to be read by import",
		ArgsUsage: "GROUP...",
		Description: cmdline.Describe("A line of json for each partition unless -o says otherwise; import and kctl kafka-consumer-groups "+
			"--from-file also read -o json and -o csv.",
			"kctl group export billing > offsets.jsonl",
			"kctl group export billing -o csv --no-headers"),
		Flags: cmdline.FlagSet(nil, output.Flags(), admin.Flags()),
		Action: func(c *cli.Context) error {
			if c.String("output") == "" {
				if err := c.Set("output", "jsonl"); err != nil {
					return err
				}
			}
			return output.Listing(s, offsetColumns(), groupExport)(c)
		},
	})
}

func offsetColumns() []output.Column[groupops.SavedOffset] {
	return []output.Column[groupops.SavedOffset]{
		{Key: "group", Doc: "the group", Value: func(o groupops.SavedOffset) any { return o.Group }},
		{Key: "topic", Doc: "the topic", Value: func(o groupops.SavedOffset) any { return o.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(o groupops.SavedOffset) any { return o.Partition },
		},
		{
			Key: "offset", Right: true, Doc: "the offset that is read next",
			Value: func(o groupops.SavedOffset) any { return o.Offset },
		},
		{
			Key: "leader_epoch", Wide: true, Right: true, Doc: "leader epoch of the record before it, -1 unknown",
			Value: func(o groupops.SavedOffset) any { return o.LeaderEpoch },
		},
		{
			Key: "metadata", Doc: "what the consumer stored with it",
			Value: func(o groupops.SavedOffset) any { return o.Metadata },
		},
	}
}

func groupExport(s *ui.Session, c *cli.Context) ([]groupops.SavedOffset, error) {
	if err := cmdline.NeedArgs(c, 1, -1, "group"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	var out []groupops.SavedOffset
	err = exit.Each(c.Args().Slice(), func(group string) error {
		fetched, err := groupops.FetchOffsets(ctx, l.Ops(), group)
		if err != nil {
			return exit.About("group "+group, err)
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
			return &exit.Error{Status: exit.NotFound, Text: "group " + group + " has no offsets"}
		}
		return nil
	})
	return out, err
}

func groupImportCommand(s *ui.Session) *cli.Command {
	return cmdline.Plans.Command(&cli.Command{
		Name:      "import",
		Usage:     "give groups the offsets of an export; a dry run unless --yes is given",
		ArgsUsage: "[GROUP]",
		Description: cmdline.Describe("Reads what export writes, or Kafka's csv (topic,partition,offset or group,topic,partition,offset), "+
			"also with headings and as spreadsheets save it. "+
			"With GROUP, only that group changes: it gets its own rows if the file names it, else a copy of all rows. "+
			"A warning names the rows that are left out, and the file's groups that are new.\n\n"+
			"Offsets outside a partition's log are moved to its start or end, with a note. Nothing changes if a partition does not exist or a "+
			"group has members.",
			"kctl group import --file offsets.jsonl",
			"kctl group import billing-copy --file offsets.jsonl --yes"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "read `FILE` instead of stdin (- is stdin)"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, slices.Concat([]output.Column[groupops.OffsetMove]{
			{Key: "group", Doc: "the group", Value: func(m groupops.OffsetMove) any { return m.Group }},
		}, moveColumns()), groupImport),
	})
}

func groupImport(s *ui.Session, c *cli.Context) ([]groupops.OffsetMove, error) {
	if err := cmdline.NeedArgs(c, 0, 1, "group"); err != nil {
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
		return nil, exit.Usagef("line %d of the input names no group: give one", file[""][0].Line)
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	file.WarnOfOthers(l.Ops(), groups)
	moves, err := groupops.PlanImport(ctx, l.Ops(), file, groups)
	if err != nil {
		return moves, err
	}
	_, err = l.Run(c, groupops.Commit(l.Ops(), moves))
	return moves, err
}
