package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"
)

func groupExportCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:      "export",
		Usage:     "write the offsets of groups, to be read by import",
		ArgsUsage: "GROUP...",
		Description: describe("A line of json for each partition unless -o says otherwise; import and kctl kafka-consumer-groups --from-file also read -o json and -o csv.",
			"kctl group export billing > offsets.jsonl",
			"kctl group export billing -o csv --no-headers"),
		Flags: flagSet(nil, outputFlags(), clientFlags()),
		Action: func(c *cli.Context) error {
			if c.String("output") == "" {
				if err := c.Set("output", "jsonl"); err != nil {
					return err
				}
			}
			return listing(s, offsetColumns(), s.groupExport)(c)
		},
	}
}

func offsetColumns() []column[savedOffset] {
	return []column[savedOffset]{
		{key: "group", doc: "the group", value: func(o savedOffset) any { return o.Group }},
		{key: "topic", doc: "the topic", value: func(o savedOffset) any { return o.Topic }},
		{key: "partition", head: "P", right: true, doc: "the partition", value: func(o savedOffset) any { return o.Partition }},
		{key: "offset", right: true, doc: "the offset that is read next", value: func(o savedOffset) any { return o.Offset }},
		{key: "leader_epoch", wide: true, right: true, doc: "leader epoch of the record before it, -1 unknown", value: func(o savedOffset) any { return o.LeaderEpoch }},
		{key: "metadata", doc: "what the consumer stored with it", value: func(o savedOffset) any { return o.Metadata }},
	}
}

func (s *session) groupExport(c *cli.Context) ([]savedOffset, error) {
	if err := needArgs(c, 1, -1, "group"); err != nil {
		return nil, err
	}
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	var out []savedOffset
	err = each(c.Args().Slice(), func(group string) error {
		fetched, err := l.offsetsOf(ctx, group)
		if err != nil {
			return about("group "+group, err)
		}
		n := len(out)
		for _, o := range fetched.Sorted() {
			if o.Err == nil && o.At >= 0 {
				out = append(out, savedOffset{Group: group, Topic: o.Topic, Partition: o.Partition, Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata})
			}
		}
		if len(out) == n {
			return &failure{status: exitNotFound, text: "group " + group + " has no offsets"}
		}
		return nil
	})
	return out, err
}

func groupImportCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:      "import",
		Usage:     "give groups the offsets of an export; a dry run unless --yes is given",
		ArgsUsage: "[GROUP]",
		Description: describe("Reads what export writes, or Kafka's csv (topic,partition,offset or group,topic,partition,offset), also with headings and as spreadsheets save it. "+
			"With GROUP, only that group changes: it gets its own rows if the file names it, else a copy of all rows.\n\n"+
			"Offsets outside a partition's log are moved to its start or end, with a note. Nothing changes if a partition does not exist or a group has members.",
			"kctl group import --file offsets.jsonl",
			"kctl group import billing-copy --file offsets.jsonl --yes"),
		Flags: flagSet([]cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "read `FILE` instead of stdin (- is stdin)"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it"},
			&cli.BoolFlag{Name: "dry-run", Usage: "say what would happen, change nothing (the default)"},
		}, outputFlags(), clientFlags()),
		Action: listing(s, slices.Concat([]column[offsetMove]{
			{key: "group", doc: "the group", value: func(m offsetMove) any { return m.group }},
		}, moveColumns()), s.groupImport),
	}
}

func (s *session) groupImport(c *cli.Context) ([]offsetMove, error) {
	if err := cmp.Or(needArgs(c, 0, 1, "group"), checkDryRun(c)); err != nil {
		return nil, err
	}
	file, err := s.readOffsets(first(c.String("file"), "-"))
	if err != nil {
		return nil, err
	}
	groups := sortedKeys(file)
	if c.Args().First() != "" {
		groups = c.Args().Slice()
	} else if file[""] != nil {
		return nil, usage("line %d of the input names no group: give one", file[""][0].line)
	}
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	moves, err := l.planImport(ctx, file, groups)
	if err != nil {
		return moves, err
	}
	return moves, l.finishMoves(ctx, moves, c.Bool("yes"))
}

// planImport checks the groups' rows against the logs. It returns all rows, and an error for each that cannot be imported.
func (l *link) planImport(ctx context.Context, file offsetsFile, groups []string) ([]offsetMove, error) {
	topics := map[string]bool{}
	for _, rows := range file {
		for _, r := range rows {
			topics[r.Topic] = true
		}
	}
	logs, counts, err := l.reachableLogs(ctx, sortedKeys(topics))
	if err != nil {
		return nil, err
	}
	var moves []offsetMove
	var errs []error
	for _, group := range groups {
		rows, err := file.of(group)
		if err != nil {
			return nil, err
		}
		have, err := l.committed(ctx, group)
		if err != nil {
			return nil, err
		}
		for _, tp := range sortedPlaces(rows) {
			m := newMove(group, tp, have, rows[tp].Offset)
			m.epoch, m.metadata, m.restored = rows[tp].LeaderEpoch, rows[tp].Metadata, true
			if g, ok := logs[tp]; ok {
				m = m.within(g)
			} else if tp.partition < counts[tp.topic] {
				m.note = "not checked: no leader answered"
			} else {
				m.status, m.note = "failed", "no such topic or partition"
				errs = append(errs, about(fmt.Sprintf("line %d", rows[tp].line), missingPartition(tp)))
			}
			moves = append(moves, m)
		}
	}
	return moves, about("nothing changed", allOf(errs...))
}
