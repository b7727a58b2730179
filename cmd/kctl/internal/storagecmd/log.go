package storagecmd

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

func LogCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:        "log",
		Usage:       "inspect log files without a running broker",
		Subcommands: []*cli.Command{logDumpCommand(s)},
	}
}

func logDumpCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "dump",
		Usage:     "print the contents of a partition's files",
		ArgsUsage: "FILE | DIRECTORY...",
		Description: cmdline.BuildDescription("Prints one line for each batch or entry in a file written by Karst or Apache "+
			"Kafka. For a directory, it prints the .log files. Use -o jsonl for the same information as JSON.\n\n"+
			"Supported files: .log, .index, .timeindex, .txnindex, .snapshot, leader-epoch-checkpoint, "+
			"partition.metadata and the checkpoint files of a log directory.\n\n"+
			"With --committed, it prints only the committed records of a partition directory, in the format that "+
			"`kctl produce --input jsonl` reads, and continues past corrupt data.\n\n"+
			"Exits with 10 if any data is corrupt.",
			"kctl log dump karst-data/log/orders-0/00000000000000000000.log",
			"kctl log dump karst-data/log/orders-0 --records --from 100",
			"kctl log dump karst-data/log/orders-0 --committed",
			"kctl log dump karst-data/log/orders-0/leader-epoch-checkpoint -o jsonl"),
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "records", Usage: "also print the records in each batch"},
			&cli.BoolFlag{Name: "committed", Usage: "print only committed and non-transactional records, as jsonl"},
			&cli.BoolFlag{Name: "undecided", Usage: "print only the records of transactions that have no commit or " +
				"abort marker, as jsonl"},
			&cli.Int64Flag{Name: "from", Usage: "skip batches that end before `OFFSET`"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Category: "Output", Usage: "`FORMAT`: text (default) or jsonl"},
			output.ColorFlag(),
		},
		Action: s.BindAction(logDump),
	})
}

// dumper prints the entries of log files for `kctl log dump`, one file after the other.
type dumper struct {
	s       *ui.Session
	jsonl   bool
	records bool
	from    int64
	hasFrom bool
	file    string
	bad     int
	reader  *batch.Reader
}

func logDump(s *ui.Session, c *cli.Context) error {
	if err := cmdline.CheckArgCount(c, 1, -1, "file"); err != nil {
		return err
	}
	d := &dumper{
		s: s, records: c.Bool("records"), from: c.Int64("from"), hasFrom: c.IsSet("from"),
		reader: batch.NewReader(recordio.MaxDecompressedBatchBytes),
	}
	defer d.reader.Close()
	switch o := c.String("output"); o {
	case "", "text", "table":
	case "json", "jsonl":
		d.jsonl = true
	default:
		return exit.Usagef("invalid output format %q: expected text or jsonl", o)
	}
	files, err := logFiles(c.Args().Slice())
	if err != nil {
		return err
	}
	dump := func(f string) error {
		d.file = f
		if !d.jsonl && len(files) > 1 {
			fmt.Fprintf(s.Out, "%s\n", f)
		}
		return inspect.Dump(vfs.OS(), f, d.show)
	}
	switch committed, undecided := c.Bool("committed"), c.Bool("undecided"); {
	case committed && undecided:
		return exit.Usagef("--committed and --undecided cannot be used together")
	case committed:
		files, dump = c.Args().Slice(), func(dir string) error { return d.export(dir, inspect.TxnCommitted) }
	case undecided:
		files, dump = c.Args().Slice(), func(dir string) error { return d.export(dir, inspect.TxnUndecided) }
	}
	for _, f := range files {
		if err := dump(f); err != nil {
			return exit.Wrap(f, err)
		}
	}
	if d.bad > 0 {
		return &exit.Error{
			Status: exit.Unhealthy, Text: fmt.Sprintf("corrupt regions found: %d", d.bad), Advice: "run `kctl storage " +
				"verify` to check entire directories",
		}
	}
	return nil
}

// logFiles replaces directories by the .log files in them.
func logFiles(names []string) ([]string, error) {
	var out []string
	for _, name := range names {
		info, err := vfs.OS().Stat(name)
		if err != nil {
			return nil, &exit.Error{Status: exit.NotFound, Err: err}
		}
		if !info.IsDir() {
			out = append(out, name)
			continue
		}
		found, err := filepath.Glob(filepath.Join(name, "*.log"))
		if err != nil {
			return nil, err
		}
		if len(found) == 0 {
			return nil, &exit.Error{
				Status: exit.NotFound, Text: name + " contains no .log files", Advice: "specify a partition directory, " +
					"such as karst-data/log/orders-0",
			}
		}
		slices.Sort(found)
		out = append(out, found...)
	}
	return out, nil
}

func (d *dumper) show(e inspect.DumpEntry) error {
	if e.Batch != nil && e.Err == nil && e.Batch.LastOffset() < d.from {
		return nil
	}
	if e.Err != nil {
		d.bad++
	}
	o := append(output.OrderedObject{}, entryMembers(e)...)
	if err := d.print(o); err != nil {
		return err
	}
	if e.Batch != nil && e.Err == nil && d.records {
		return d.showRecords(e.Batch)
	}
	return nil
}

func (d *dumper) print(o output.OrderedObject) error {
	if d.jsonl {
		b, err := output.MarshalJSONUnescaped(append(output.OrderedObject{{Key: "file", Value: d.file}}, o...))
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(d.s.Out, ui.EscapeControlChars(string(b)))
		return err
	}
	var words []string
	for _, m := range o {
		if m.Key == "kind" {
			continue
		}
		words = append(words, m.Key+"="+cmp.Or(output.PlainText(m.Value), "-"))
	}
	_, err := fmt.Fprintln(d.s.Out, ui.EscapeControlChars(strings.Join(words, " ")))
	return err
}

func entryMembers(e inspect.DumpEntry) output.OrderedObject {
	switch {
	case e.Batch != nil:
		return batchMembers(e)
	case e.Err != nil:
		return output.OrderedObject{{Key: "kind", Value: "damage"}, {Key: "position", Value: e.Pos}, {Key: "damage", Value: e.Err.Error()}}
	case e.Offset != nil:
		return output.OrderedObject{
			{Key: "kind", Value: "index"},
			{Key: "offset", Value: e.Offset.Offset},
			{Key: "position", Value: e.Offset.Position},
		}
	case e.Time != nil:
		return output.OrderedObject{
			{Key: "kind", Value: "timeindex"},
			{Key: "timestamp", Value: humanize.Timestamp(e.Time.Timestamp)},
			{Key: "offset", Value: e.Time.Offset},
		}
	case e.Aborted != nil:
		return output.OrderedObject{
			{Key: "kind", Value: "aborted"},
			{Key: "producer_id", Value: e.Aborted.ProducerID},
			{Key: "first_offset", Value: e.Aborted.First},
			{Key: "last_offset", Value: e.Aborted.Last},
		}
	case e.Producer != nil:
		p := e.Producer
		return output.OrderedObject{
			{Key: "kind", Value: "producer"},
			{Key: "producer_id", Value: p.ID},
			{Key: "producer_epoch", Value: p.Epoch},
			{Key: "last_sequence", Value: p.LastSequence},
			{Key: "last_timestamp", Value: humanize.Timestamp(p.LastTimestamp)},
			{Key: "coordinator_epoch", Value: p.CoordinatorEpoch},
			{Key: "txn_first_offset", Value: p.TxnFirst},
		}
	case e.Epoch != nil:
		return output.OrderedObject{
			{Key: "kind", Value: "epoch"},
			{Key: "epoch", Value: e.Epoch.Epoch},
			{Key: "start_offset", Value: e.Epoch.Start},
		}
	case e.TopicID != nil:
		return output.OrderedObject{{Key: "kind", Value: "topic"}, {Key: "topic_id", Value: e.TopicID.TopicID.String()}}
	}
	o := output.OrderedObject{{Key: "kind", Value: "checkpoint"}}
	for _, tp := range sortedPartitions(e.Checkpoint) {
		o = append(o, output.Field{Key: fmt.Sprintf("%s-%d", tp.Topic, tp.Partition), Value: e.Checkpoint[tp]})
	}
	return o
}

func sortedPartitions(m map[files.TopicPartition]int64) []files.TopicPartition {
	var out []files.TopicPartition
	for tp := range m {
		out = append(out, tp)
	}
	slices.SortFunc(out, func(a, b files.TopicPartition) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return out
}

func batchMembers(e inspect.DumpEntry) output.OrderedObject {
	b := e.Batch
	stamped := "CreateTime"
	if b.LogAppendTime() {
		stamped = "LogAppendTime"
	}
	o := output.OrderedObject{
		{Key: "kind", Value: "batch"},
		{Key: "position", Value: e.Pos},
		{Key: "base_offset", Value: b.BaseOffset()},
		{Key: "last_offset", Value: b.LastOffset()},
		{Key: "count", Value: b.RecordCount()},
		{Key: "epoch", Value: b.LeaderEpoch()},
		{Key: "producer_id", Value: b.ProducerID()},
		{Key: "producer_epoch", Value: b.ProducerEpoch()},
		{Key: "sequence", Value: b.BaseSequence()},
		{Key: "transactional", Value: b.Transactional()},
		{Key: "control", Value: b.Control()},
		{Key: "codec", Value: b.Codec().String()},
		{Key: "timestamp_type", Value: stamped},
		{Key: "max_timestamp", Value: humanize.Timestamp(b.MaxTimestamp())},
		{Key: "size", Value: b.Size()},
		{Key: "crc", Value: "ok"},
	}
	if e.Err != nil {
		o[len(o)-1].Value = "bad"
		o = append(o, output.Field{Key: "damage", Value: e.Err.Error()})
	}
	return o
}

func (d *dumper) showRecords(b batch.Batch) error {
	if err := d.reader.Reset(b); err != nil {
		d.bad++
		return d.print(output.OrderedObject{
			{Key: "kind", Value: "damage"}, {Key: "base_offset", Value: b.BaseOffset()}, {Key: "damage", Value: err.Error()},
		})
	}
	for d.reader.Next() {
		r, rec := d.reader.Record(), d.record()
		line := fmt.Appendf(nil, "  offset=%d timestamp=%s key=%s headers=%s value=%s\n", r.Offset, humanize.Timestamp(r.Timestamp),
			recordops.AppendJSONKeyOrValue(nil, r.Key), recordops.AppendHeaders(nil, rec.Headers), recordops.AppendJSONKeyOrValue(nil, r.Value))
		if d.jsonl {
			line = recordops.AppendJSONString([]byte(`{"file":`), []byte(d.file))
			line = fmt.Appendf(line, `,"kind":"record","offset":%d,"timestamp":%q,"key":%s,"headers":%s,"value":%s}`+"\n",
				r.Offset, humanize.Timestamp(r.Timestamp),
				recordops.AppendJSONKeyOrValue(nil, r.Key), recordops.AppendHeaders(nil, rec.Headers), recordops.AppendJSONKeyOrValue(nil, r.Value))
		}
		if _, err := d.s.Out.WriteString(ui.EscapeControlChars(string(line))); err != nil {
			return err
		}
	}
	if err := d.reader.Err(); err != nil {
		d.bad++
		return d.print(output.OrderedObject{
			{Key: "kind", Value: "damage"}, {Key: "base_offset", Value: b.BaseOffset()}, {Key: "damage", Value: err.Error()},
		})
	}
	return nil
}
