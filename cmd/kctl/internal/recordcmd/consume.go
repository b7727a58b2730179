package recordcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func ConsumeCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "consume",
		Usage:     "read records and write them to stdout",
		ArgsUsage: "TOPIC... | --regex REGEX",
		Description: cmdline.BuildDescription("Reads records from topics and prints them. By default, it prints the last 10 "+
			"records on a terminal, or all existing records if the output is redirected, and then exits. Use -s to "+
			"choose where to start, --follow to wait for new records, and -g to consume as a member of a consumer "+
			"group.\n\n"+
			"Positions (-s, -e): "+ops.PositionGrammar+". The end position is exclusive. For -e, +N is counted "+
			"from the position where reading starts. If the end position is beyond the end of the log, the command "+
			"waits for it, unless --exit is specified.\n\n"+
			"Formats (-f): "+formatVerbs+".\n\n"+
			"The default of 10 records does not apply with -s, -e, -n, -g, --tail, --follow or a search. "+
			"With -n, the command waits until it has read that many records, unless --exit is specified.\n\n"+
			"--key first searches the partition to which the topic's producers send that key, and then the other "+
			"partitions. The key can be text, a number (matched as an 8-byte or 4-byte integer), or JSON for a key "+
			"that has a schema.\n\n"+
			"--where accepts "+recordops.ConditionGrammar+". Example fields: "+recordops.FieldPathGrammar+". Times "+
			"such as 2026-01-31T14:00Z or -2h and durations such as 90s are compared by value. A record without "+
			"the field matches no condition, not even !=. To print all records except the matches, including those "+
			"that lack the field or cannot be decoded, use --invert.\n\n"+
			"Only committed records are printed. A partition therefore ends where its first open transaction "+
			"begins, and the command says so. Use --isolation read_uncommitted to read all records.\n\n"+
			"The command fails if retention or kctl topic trim deletes records before they are read. With --group, "+
			"it reports the deleted offsets and continues reading. If the records were deleted while the command "+
			"was running, it still exits with an error at the end, unless it is set to wait for new records (as "+
			"with --follow). If a committed offset is beyond the end of the log, the partition is read again.\n\n"+
			"If fetches from a partition keep failing, the command reports the partition and the cause. It then "+
			"exits with status 6 after --timeout, unless it is set to wait for new records.\n\n"+
			"Records printed with -o jsonl can be written back byte for byte with kctl produce --input jsonl, "+
			"unless they are decoded: encoding the JSON again can give different bytes. On a "+
			"terminal, control characters in records are escaped.",
			"kctl consume orders -s @-2h -f '%d{rfc3339} %p/%o %k %v'",
			"kctl consume orders --follow --grep refund -o jsonl",
			"kctl consume orders -g billing --follow",
			"kctl consume orders -o jsonl | kctl produce copy --input jsonl"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "start", Aliases: []string{"s"}, Usage: "start reading at position `POS`, such as " +
				"start, an offset or -2h (see Details)"},
			fromBeginningFlag(),
			&cli.StringFlag{Name: "end", Aliases: []string{"e"}, Usage: "stop reading before position `POS`"},
			&cli.IntFlag{Name: "num", Aliases: []string{"n"}, Usage: "stop after `N` records"},
			&cli.IntFlag{Name: "tail", Usage: "start with the last `N` records across all partitions, in timestamp order"},
			&cli.StringFlag{Name: "partitions", Aliases: []string{"p"}, Usage: "read only `PARTITIONS`, such as " +
				"0,2-4 (default: all)"},
			&cli.StringFlag{Name: "regex", Usage: "read all topics whose name contains a match for `REGEX`"},
			&cli.BoolFlag{Name: "follow", Usage: "keep waiting for new records; without -s, read only new records"},
			&cli.BoolFlag{Name: "exit", Usage: "stop after the records that existed when the command started, " +
				"even with -n or -e"},
			&cli.StringFlag{
				Name: "group", Aliases: []string{"g"},
				Usage: "consume as a member of `GROUP`, from its committed offsets; -s start or -s end applies to " +
					"partitions without a committed offset",
			},
			&cli.StringFlag{
				Name: "commit", Usage: "`WHEN`: when to commit the group's offsets: every (after each batch is " +
					"printed; the default), end or none",
			},
			&cli.StringFlag{Name: "isolation", Usage: "`LEVEL`: isolation level: read_committed (default) or read_uncommitted"},
			&cli.BoolFlag{Name: "meta-only", Usage: "print sizes instead of the key, value and headers"},
			&cli.StringFlag{Name: "format", Aliases: []string{"f"}, Usage: "`FORMAT`: format string for each record, " +
				"such as '%k %v' (see Details)"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT`: output format: value " +
				"(default), json, jsonl or hex", Category: "Output"},
			output.ColorFlag(),
		}, selectionFlags(), protoFlags(), admin.ConnectionFlags()),
		Before: applyFromBeginning,
		Action: s.BindAction(consume),
	})
}

func indentJSON(compact []byte) []byte {
	var b bytes.Buffer
	if json.Indent(&b, compact, "", "  ") != nil {
		return compact
	}
	return b.Bytes()
}

// consumeOptions holds the options of one consume command.
type consumeOptions struct {
	topics      []string
	regex       string
	start, end  *ops.Position
	num, tail   int // records; 0: no limit
	partitions  []int32
	follow      bool // no end
	exit        bool // --exit: never wait for new records
	defaultTail bool // tail was set by default because stdout is a terminal
	selection
	isolation kgo.IsolationLevel
	write     recordWriter
	writeJSON func([]byte, *recordops.LazyRecord) []byte // for decoded records; if nil, write is used
	metaOnly  bool
	group     string
}

func parseConsumeOptions(s *ui.Session, c *cli.Context) (q consumeOptions, err error) {
	q.topics, q.regex = slices.Compact(slices.Sorted(slices.Values(c.Args().Slice()))), c.String("regex")
	if (len(q.topics) == 0) == (q.regex == "") {
		return q, exit.Usagef("specify either topics or --regex")
	}
	for _, p := range []struct {
		flag string
		to   **ops.Position
	}{{"start", &q.start}, {"end", &q.end}} {
		if c.IsSet(p.flag) {
			pos, err := ops.ParsePosition(c.String(p.flag))
			if err != nil {
				return q, err
			}
			*p.to = &pos
		}
	}
	for _, f := range []string{"num", "tail"} {
		if c.IsSet(f) && c.Int(f) < 1 {
			return q, exit.Usagef("--%s must be at least 1", f)
		}
	}
	q.num, q.tail = c.Int("num"), c.Int("tail")
	if list := c.String("partitions"); list != "all" {
		if q.partitions, err = admin.ParsePartitions(list); err != nil {
			return q, err
		}
	}
	if q.selection, err = parseSelection(c, s.OutTTY); err != nil {
		return q, err
	}
	q.metaOnly, q.writeJSON = c.Bool("meta-only"), decodedWriter(c.String("output"))
	if q.write, err = newRecordWriter(c.String("format"), c.String("output"), q.metaOnly); err != nil {
		return q, err
	}
	if q.group = c.String("group"); q.group != "" {
		if err := q.checkGroup(c); err != nil {
			return q, err
		}
	} else if c.IsSet("commit") {
		return q, exit.Usagef("--commit requires --group")
	}
	return q, q.defaultStartAndEnd(c, s.OutTTY && q.group == "")
}

// defaultStartAndEnd chooses where reading starts and whether it stops at the end of the log, if
// the flags do not specify that.
func (q *consumeOptions) defaultStartAndEnd(c *cli.Context, terminal bool) error {
	follow, exitAtEnd := c.Bool("follow"), c.Bool("exit")
	switch {
	case follow && exitAtEnd:
		return exit.Usagef("--follow and --exit cannot be used together")
	case follow && q.end != nil:
		return exit.Usagef("--follow and -e cannot be used together")
	case q.tail > 0 && (q.start != nil || q.end != nil):
		return exit.Usagef("--tail cannot be used with -s or -e")
	}
	q.exit = exitAtEnd
	q.follow = follow || q.num > 0 && !exitAtEnd && q.end == nil
	if q.start == nil && q.tail == 0 {
		switch {
		case follow:
			q.start = &ops.Position{Kind: ops.PositionAtEnd}
		case terminal && q.num == 0 && q.end == nil && !q.filter.IsSet():
			q.tail, q.defaultTail = 10, true
		default:
			q.start = &ops.Position{Kind: ops.PositionAtStart}
		}
	}
	if q.end == nil && !q.follow {
		q.end = &ops.Position{Kind: ops.PositionAtEnd}
	}
	return nil
}

func consume(s *ui.Session, c *cli.Context) error {
	q, err := parseConsumeOptions(s, c)
	if err != nil {
		return err
	}
	if q.group != "" {
		return consumeGroup(s, c, q)
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return err
	}
	defer l.Close()
	if q.isolation, err = recordio.IsolationLevel(c, l.Props, kgo.ReadCommitted()); err != nil {
		return err
	}
	ranges, err := planRanges(l, c, q)
	if err != nil {
		return err
	}
	out, err := newRecordOutput(l, c, q)
	if err != nil {
		return err
	}
	defer out.warnOfMissedRecords()
	if q.defaultTail {
		noteMoreRecords(s, ranges, q.tail)
	}
	if q.keyPartitionFirst && q.tail == 0 && !c.Bool("follow") {
		return searchForKey(c.Context, l, ranges, out)
	}
	return read(c.Context, l, ranges, out)
}

func read(ctx context.Context, l *admin.Client, ranges []recordio.OffsetRange, out *recordOutput) error {
	q := out.q
	if q.tail > 0 {
		if err := tail(ctx, l, q, ranges, out); err != nil || !q.follow {
			return err
		}
		for i := range ranges {
			ranges[i].From, ranges[i].End = ranges[i].Log.End, recordio.NoEndOffset
		}
	}
	if out.limitReached() {
		return nil
	}
	hint := func(unread int) {
		out.warnOfMissedRecords()
		l.Session.Info("%s", out.idleHint(ranges, unread))
	}
	return recordio.Read(ctx, l, recordio.ReadOptions{Ranges: ranges, Isolation: q.isolation, OnIdle: hint},
		out.handleRecord, l.Session.Flush)
}

// noteMoreRecords notifies the user that only the last records are shown, which is the default on a
// terminal.
func noteMoreRecords(s *ui.Session, ranges []recordio.OffsetRange, shown int) {
	var all int64
	for _, sp := range ranges {
		all += sp.Log.End - sp.Log.Start
	}
	if all > int64(shown) {
		s.Info("showing the last %d of %s records; use -s start to show all, or --follow to wait for new records",
			shown, humanize.Number(all))
	}
}

// planRanges determines the offset range to read in each partition.
func planRanges(l *admin.Client, c *cli.Context, q consumeOptions) ([]recordio.OffsetRange, error) {
	ctx, cancel := l.WithTimeout(c)
	defer cancel()
	topics := q.topics
	if q.regex != "" {
		found, err := l.MatchingTopics(ctx, nil, q.regex, false)
		if err != nil {
			return nil, err
		}
		for _, t := range found {
			topics = append(topics, *t.Topic)
		}
		if len(topics) == 0 {
			return nil, &exit.Error{Status: exit.NotFound, Text: "no topic matches " + q.regex}
		}
	}
	logs, written, err := q.readableLogs(ctx, l, topics)
	if err != nil {
		return nil, err
	}
	starts := map[ops.TopicPartition]int64{}
	if q.start != nil {
		if starts, err = l.ResolvePosition(ctx, *q.start, logs); err != nil {
			return nil, err
		}
	} else {
		for _, g := range logs {
			starts[g.TopicPartition] = g.Start
		}
	}
	var ends map[ops.TopicPartition]int64
	if q.end != nil && q.end.Kind != ops.PositionAfterStart {
		if ends, err = l.ResolvePosition(ctx, *q.end, logs); err != nil {
			return nil, err
		}
	}
	return makeRanges(l, q, logs, written, starts, ends), nil
}

// readableLogs returns the chosen partitions, which end where the isolation level lets the consumer
// read. written has their high watermarks, which an open transaction does not hold back.
func (q *consumeOptions) readableLogs(ctx context.Context, l *admin.Client, topics []string,
) (logs []ops.LogRange, written map[ops.TopicPartition]int64, err error) {
	// The high watermarks are listed first, or new records would seem to be held back.
	if logs, err = l.LogRanges(ctx, topics, kgo.ReadUncommitted()); err != nil {
		return nil, nil, err
	}
	written = map[ops.TopicPartition]int64{}
	for _, g := range logs {
		written[g.TopicPartition] = g.End
	}
	if q.isolation == kgo.ReadCommitted() {
		if logs, err = l.LogRanges(ctx, topics, q.isolation); err != nil {
			return nil, nil, err
		}
	}
	if logs, err = ops.SelectPartitions(logs, q.partitions); err != nil {
		return nil, nil, err
	}
	noteOpenTransactions(l.Session, logs, written)
	return logs, written, nil
}

// noteOpenTransactions explains why read_committed stops before the high watermark.
func noteOpenTransactions(s *ui.Session, logs []ops.LogRange, written map[ops.TopicPartition]int64) {
	blocked := slices.DeleteFunc(slices.Clone(logs), func(g ops.LogRange) bool {
		return g.End >= written[g.TopicPartition]
	})
	if len(blocked) == 0 {
		return
	}
	g, others := blocked[0], ""
	if len(blocked) > 1 {
		others = ", and of " + humanize.Count(len(blocked)-1, "other partition")
	}
	s.Info("an open transaction blocks reads of %s from offset %d%s; run %s to list all open transactions, or use "+
		"--isolation read_uncommitted to read past them", g, g.End, others,
		humanize.Command("`kctl txn producers %s`", g.Topic))
}

func makeRanges(l *admin.Client, q consumeOptions, logs []ops.LogRange,
	written, starts, ends map[ops.TopicPartition]int64,
) []recordio.OffsetRange {
	var out []recordio.OffsetRange
	for _, g := range logs {
		from, ok := starts[g.TopicPartition]
		if !ok {
			continue
		}
		if q.start != nil && q.start.Kind == ops.PositionAtStart {
			from = g.Start
		}
		whole := g // an offset after an open transaction is valid, but not yet readable
		whole.End = max(g.End, written[g.TopicPartition])
		from = recordio.ClampOffset(l.Session, whole, from)
		sp := recordio.OffsetRange{Log: g, From: from, End: recordio.NoEndOffset}
		if q.end != nil {
			end, ok := ends[g.TopicPartition]
			switch {
			case q.end.Kind == ops.PositionAfterStart:
				end = ops.ShiftOffset(from, q.end.N)
			case !ok:
				continue // -e named other partitions
			}
			sp.End = end
			if q.exit {
				sp.End = min(end, g.End)
			}
		}
		out = append(out, sp)
	}
	return out
}

// recordOutput filters, counts and writes records.
type recordOutput struct {
	s       *ui.Session
	q       consumeOptions
	written int
	buf     []byte

	ctx    context.Context // the command's context, for schema lookups
	codec  *recordops.Codec
	wants  func(*kgo.Record) bool // applies q.filter without allocating a view
	causes []string               // the decoding errors printed so far

	warned [2]string // the last warnings of warnOfMissedRecords
}

func newRecordOutput(l *admin.Client, c *cli.Context, q consumeOptions) (*recordOutput, error) {
	registry, err := l.SchemaRegistryClient(c)
	if err != nil {
		return nil, err
	}
	codec, err := newCodec(l.Session, c, registry)
	if err != nil {
		return nil, err
	}
	out := &recordOutput{s: l.Session, q: q, ctx: c.Context, codec: codec}
	out.wants = out.q.filter.Matcher(out.ctx, out.codec)
	return out, nil
}

func (o *recordOutput) limitReached() bool { return o.q.num > 0 && o.written >= o.q.num }

// idleHint returns a message that explains why nothing is being printed, and which flag would
// change that.
func (o *recordOutput) idleHint(ranges []recordio.OffsetRange, unread int) string {
	if unread > 0 {
		return fmt.Sprintf("waiting for records that the brokers have not sent yet (%s affected); possible causes "+
			"are a quota, throttling by karst.replay.bytes.per.second, an open transaction or a leaderless partition",
			humanize.Count(unread, "partition"))
	}
	text := fmt.Sprintf("at the end of %s, waiting for new records", humanize.Count(len(ranges), "partition"))
	if o.q.num > 0 {
		text += fmt.Sprintf("; %d of %d read so far (use --exit to stop at the end)", o.written, o.q.num)
	}
	var earlier int64
	for _, sp := range ranges {
		earlier += sp.From - sp.Log.Start
	}
	if earlier > 0 && o.q.tail == 0 {
		text += fmt.Sprintf("; use -s start to include %s", humanize.Count(earlier, "earlier record"))
	}
	return text
}

// handleRecord writes a record if it passes the filter, and reports whether more records are
// wanted.
func (o *recordOutput) handleRecord(p *kgo.FetchPartition, r *kgo.Record) (more bool, err error) {
	view, wanted := o.filterRecord(r)
	if !wanted {
		return true, nil
	}
	return o.writeRecord(p, r, view)
}

// writeRecord is handleRecord for a record for which filterRecord has returned view.
func (o *recordOutput) writeRecord(p *kgo.FetchPartition, r *kgo.Record, view *recordops.LazyRecord) (more bool, err error) {
	switch {
	case view == nil || o.q.metaOnly:
		o.buf = o.q.write(o.buf[:0], p, r)
	case o.q.writeJSON != nil:
		o.buf = o.q.writeJSON(o.buf[:0], view)
	default:
		r = view.Decoded()
		o.buf = o.q.write(o.buf[:0], p, r)
	}
	if err := o.s.WriteRecord(r, o.buf); err != nil {
		return false, err
	}
	o.written++
	return !o.limitReached(), nil
}

type fetchedRecord struct {
	p    *kgo.FetchPartition
	r    *kgo.Record
	view *recordops.LazyRecord
}

// tail prints the newest records across all partitions. Transaction markers, compaction and filters
// leave gaps between offsets, so tail reads further and further back until it has enough records or
// has read everything.
func tail(ctx context.Context, l *admin.Client, q consumeOptions, ranges []recordio.OffsetRange, out *recordOutput) error {
	var found []fetchedRecord
	unused := out.q.filter
	for back := int64(q.tail); ; back *= 8 {
		out.q.filter = unused // each round reads the same records again, which must be counted once
		all := true
		var part []recordio.OffsetRange
		for _, sp := range ranges {
			from := max(sp.Log.Start, sp.Log.End-back)
			all = all && from == sp.Log.Start
			part = append(part, recordio.OffsetRange{Log: sp.Log, From: from, End: sp.Log.End})
		}
		found = found[:0]
		reading := recordio.ReadOptions{Ranges: part, Isolation: q.isolation}
		err := recordio.Read(ctx, l, reading, func(p *kgo.FetchPartition, r *kgo.Record) (bool, error) {
			if view, wanted := out.filterRecord(r); wanted {
				found = append(found, fetchedRecord{p, r, view})
			}
			if len(found) > 4*q.tail+1024 {
				found = newestRecords(found, q.tail)
			}
			return true, nil
		}, func() error { return nil })
		if err != nil {
			return err
		}
		if len(found) >= q.tail || all {
			break
		}
	}
	for _, f := range newestRecords(found, q.tail) {
		if more, err := out.writeRecord(f.p, f.r, f.view); err != nil || !more {
			return errors.Join(err, l.Session.Flush())
		}
	}
	return l.Session.Flush()
}

// newestRecords returns the n newest of the records.
func newestRecords(found []fetchedRecord, n int) []fetchedRecord {
	slices.SortStableFunc(found, func(a, b fetchedRecord) int {
		return cmp.Or(a.r.Timestamp.Compare(b.r.Timestamp),
			ops.TopicPartition{Topic: a.r.Topic, Partition: a.r.Partition}.Compare(ops.TopicPartition{
				Topic: b.r.Topic, Partition: b.r.Partition,
			}),
			cmp.Compare(a.r.Offset, b.r.Offset))
	})
	if len(found) <= n {
		return found
	}
	return append(found[:0], found[len(found)-n:]...)
}

// fromBeginningFlag returns --from-beginning, the equivalent of --start start in Kafka's console
// consumer.
func fromBeginningFlag() cli.Flag {
	return &cli.BoolFlag{Name: "from-beginning", Hidden: true, Usage: "read from the earliest offset (--start=start)"}
}

// applyFromBeginning turns --from-beginning into --start start.
func applyFromBeginning(c *cli.Context) error {
	switch {
	case !c.Bool("from-beginning"):
		return nil
	case c.IsSet("start"):
		return exit.Usagef("--from-beginning and --start cannot be used together")
	}
	return c.Set("start", "start")
}
