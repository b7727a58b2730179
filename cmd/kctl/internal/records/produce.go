// Package records implements `kctl produce` and `kctl consume` with their record formats.
package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/textfile"
	"github.com/karstlog/karst/ops/recordops"
)

// produceResult is the result of a produce.
type produceResult struct {
	topic          string
	records, bytes int64
	elapsed        time.Duration
}

func producedColumns() []output.Column[produceResult] {
	return []output.Column[produceResult]{
		{Key: "topic", Doc: "where the records went", Value: func(p produceResult) any { return p.topic }},
		{Key: "records", Doc: "records that the broker acknowledged", Value: func(p produceResult) any { return p.records }},
		{Key: "bytes", Doc: "bytes of their keys and values", Value: func(p produceResult) any { return p.bytes }},
		{Key: "seconds", Doc: "time it took", Value: func(p produceResult) any { return math.Round(p.elapsed.Seconds()*1000) / 1000 }},
	}
}

func ProduceCommand(s *ui.Session) *cli.Command {
	return cmdline.Special.Command(&cli.Command{
		Name:      "produce",
		Usage:     "write records from stdin, a file or a generator",
		ArgsUsage: "TOPIC",
		Description: cmdline.Describe("Inputs (--input): lines (each line a value), raw (all of it one value), jsonl (as consume -o jsonl "+
			"writes), csv (first line names the columns: key, value, partition, timestamp, "+
			"headers, header.NAME), nul (values ended by a zero byte), fixed:N, len32 (four bytes of length before each value). "+
			"lines, jsonl and csv are text: CRLF, a byte order mark and UTF-16 are converted. "+
			"The other inputs keep every byte.\n\n"+
			"--parse reads by a format instead: '%k:%v\\n' is a key, a colon and a value on a line; "+
			"verbs as for consume -f. "+
			"A format that ends in \\n reads text. If that is its only \\n, empty lines are skipped, and a line that "+
			"does not fit is an error. With several, an empty line that could be a field is an error, unless the "+
			"format has a regular expression, such as %v{re#.*#}. "+
			"A format with a length (%K, %V), a binary number, a zero byte or another "+
			"ending keeps every byte.\n\n"+
			"Without -p, keys are hashed as by Java's producer, with a warning if the topic has them elsewhere. "+
			"A single tombstone also goes to every partition in which a search of at most 10 s finds its key. "+
			"It warns of tombstones in a topic without compaction, and of timestamps that have used up nine tenths of "+
			"the topic's retention.\n\n"+
			"With --value-schema each value is JSON, and is written by a schema of the subject TOPIC-value. "+
			"Lines of consume --decode -o jsonl name their schemas themselves.\n\n"+
			"A dead letter that goes back to its own topic without a copy of its record gets that from the topic, or "+
			"is left out with an error. One that is too large loses the headers __dlq.errors.*.\n\n"+
			"Says on stderr what was written; with -o, on stdout. Every record is acknowledged before it ends, in the order of the input; the "+
			"first error ends the input. Records that are under way may still arrive, so it then says which "+
			"were written.",
			"echo hello | kctl produce greetings",
			"kctl produce orders --parse '%k:%v\\n' --file orders.txt -H source=import",
			"kctl produce load --gen 'size=1KiB keys=1000' --repeat 5000 --rate 10MiB/s -z zstd",
			"kctl produce orders -k customer-17 --tombstone"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "key", Aliases: []string{"k"}, Usage: "`KEY` of records that bring none"},
			&cli.StringSliceFlag{Name: "header", Aliases: []string{"H"}, Usage: "`NAME=VALUE` added to every record; repeatable, order is kept"},
			&cli.IntFlag{Name: "partition", Aliases: []string{"p"}, Usage: "`N`: all records to this partition (default: by key, else spread)"},
			&cli.BoolFlag{Name: "keep-partitions", Usage: "to the partition that each record of the input names"},
			&cli.StringFlag{Name: "file", Usage: "read `FILE` instead of stdin (- is stdin)"},
			&cli.StringFlag{Name: "input", Usage: "`FORM` of the input: lines (default), raw, jsonl, csv, nul, fixed:N, len32"},
			&cli.StringFlag{Name: "parse", Usage: "`FORMAT` of the input, such as '%k:%v\\n'"},
			&cli.StringFlag{Name: "key-enc", Usage: "`ENCODING` of keys in the input and of -k: utf8 (default), hex, base64"},
			&cli.StringFlag{Name: "value-enc", Usage: "`ENCODING` of values in the input: utf8 (default), hex, base64"},
			&cli.BoolFlag{Name: "tombstone", Usage: "a null value: one such record with -k and no input"},
			&cli.StringFlag{Name: "timestamp", Usage: "`TIME` of records that bring none (default: now)"},
			&cli.StringFlag{Name: "acks", Usage: "`ACKS`: all (default), 1 or 0"},
			&cli.StringFlag{Name: "compression", Aliases: []string{"z"}, Usage: "`CODEC`: none (default), gzip, snappy, lz4, zstd"},
			&cli.BoolFlag{Name: "idempotent", Usage: "no duplicates by retries; --idempotent=false switches it off (default: on with --acks all)"},
			&cli.StringFlag{Name: "rate", Usage: "at most `RATE`: 100/s, 10MiB/s (default: max)"},
			&cli.StringFlag{Name: "gen", Usage: "`SPEC` of the records to generate: 'size=1KiB keys=1000 seed=1'"},
			&cli.IntFlag{Name: "repeat", Usage: "each record `N` times; with --gen, N records; 0 without end", Value: 1},
			&cli.BoolFlag{
				Name: "auto-create", Value: true,
				Usage: "let the broker create a missing topic, if its auto.create.topics.enable says so; --auto-create=false does not",
			},
			&cli.BoolFlag{Name: "print", Usage: "a line of json on stdout for each record written: topic, partition, offset, timestamp"},
		}, schemaFlags(), output.Flags(), admin.Flags()),
		Action: s.Action(produce),
	})
}

// produceOptions holds the options of one produce command.
type produceOptions struct {
	topic      string
	src        source
	fill       func(*kgo.Record) error
	defaults   *kgo.Record // has the key of records that bring none
	schemas    recordops.Choice
	limit      units.Rate
	opts       []kgo.Opt
	print      bool
	keep       bool
	byKey      bool         // the keys are the user's, and choose the partitions
	lines      lineNumberer // nil if the input has no lines
	closeInput func() error
	// reading ends at an interrupt or a refused record, also while the input is quiet.
	reading     context.Context
	stopReading context.CancelFunc
}

func produce(s *ui.Session, c *cli.Context) error {
	p, err := output.NewPrinter(s, c)
	if err != nil {
		return err
	}
	p.Single = true
	if p.Format == "schema" {
		return output.PrintSchema(p, producedColumns())
	}
	if c.NArg() > 1 {
		return exit.Usagef("too many arguments: produce takes one topic, and reads the records from the standard " +
			"input, as in `echo hello | kctl produce TOPIC`")
	}
	if err := cmdline.NeedArgs(c, 1, 1, "topic"); err != nil {
		return err
	}
	q, err := parseProduction(s, c)
	if err != nil {
		return err
	}
	defer func() { _ = q.closeInput() }()
	l, err := recordio.NewProducer(s, c, q.topic, q.opts...)
	if err != nil {
		return err
	}
	defer l.Close()
	if err := q.useSchemas(l.Client, c); err != nil {
		return err
	}
	q.src = repeatingSource(q.src, c.Int("repeat"))
	if err := checkTargetTopic(l, c, q); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(l.Props.Values)) {
		warned := slices.Contains(c.StringSlice("property"), name+"="+l.Props.Values[name]) // like every idle -X
		if strings.HasPrefix(name, "partitioner") && !warned {
			s.Warn("the property %s has no effect: keys are hashed as in Java; -p chooses a partition", name)
		}
	}
	if s.InTTY && c.String("file") == "" && c.String("gen") == "" && !c.Bool("tombstone") {
		s.Say("type records, one a line; Ctrl-D ends")
	}
	done, err := produceAll(c.Context, l, q)
	if c.String("output") != "" {
		err = errors.Join(output.PrintRows(p, producedColumns(), []produceResult{done}), err)
	} else if err == nil || done.records > 0 {
		s.Say("%s", done)
	}
	return err
}

func (p produceResult) String() string {
	records := "records"
	if p.records == 1 {
		records = "record"
	}
	text := fmt.Sprintf("%s %s, %s, to %s in %s", units.FormatCount(p.records), records, units.FormatSize(p.bytes), p.topic,
		p.elapsed.Round(time.Millisecond))
	if p.elapsed > 500*time.Millisecond {
		text += fmt.Sprintf(" (%s/s, %s/s)", units.FormatCount(int64(float64(p.records)/p.elapsed.Seconds())),
			units.FormatSize(int64(float64(p.bytes)/p.elapsed.Seconds())))
	}
	return text
}

func parseProduction(s *ui.Session, c *cli.Context) (q produceOptions, err error) {
	q = produceOptions{topic: c.Args().First(), print: c.Bool("print"), keep: c.Bool("keep-partitions"), closeInput: func() error { return nil }}
	if q.limit, err = units.ParseRate(c.String("rate")); err != nil {
		return q, err
	}
	if c.Int("repeat") < 0 {
		return q, exit.Usagef("--repeat is not negative")
	}
	if q.schemas, err = schemaChoice(c); err != nil {
		return q, err
	}
	q.defaults = new(kgo.Record)
	if c.IsSet("key") {
		q.defaults.Key = []byte(c.String("key"))
	}
	if q.fill, err = recordFiller(c, q.defaults, s.Now(), s.Warn); err != nil {
		return q, err
	}
	if c.IsSet("partition") && q.keep {
		return q, exit.Usagef("give -p or --keep-partitions, not both")
	}
	if c.IsSet("partition") || q.keep {
		q.opts = append(q.opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	q.byKey = !c.IsSet("partition") && !q.keep && !c.IsSet("gen")
	q.reading, q.stopReading = context.WithCancel(c.Context)
	if q.src, err = openSource(s, c, &q); err != nil {
		_ = q.closeInput()
	}
	return q, err
}

func inputName(c *cli.Context) string { return cmp.Or(c.String("file"), "-") }

func openSource(s *ui.Session, c *cli.Context, q *produceOptions) (source, error) {
	ways := 0
	for _, f := range []string{"input", "parse", "gen"} {
		if c.IsSet(f) {
			ways++
		}
	}
	if ways > 1 {
		return nil, exit.Usagef("give one of --input, --parse and --gen")
	}
	if c.IsSet("gen") {
		if c.IsSet("file") {
			return nil, exit.Usagef("give --gen or --file, not both")
		}
		return recordio.NewGenerator(c.String("gen"))
	}
	if c.Bool("tombstone") && ways == 0 && c.String("file") == "" {
		if !c.IsSet("key") {
			return nil, exit.Usagef("--tombstone needs a key: -k KEY, or an input with keys")
		}
		return repeatingSource(&singleRecordSource{}, 1), nil
	}
	in, err := s.Open(q.reading.Done(), cmp.Or(c.String("file"), "-"))
	if err != nil {
		return nil, exit.Usagef("--file: %s", err)
	}
	q.closeInput = func() error { q.stopReading(); return in.Close() }
	warn := s.WarnAbout(inputName(c))
	if c.IsSet("parse") {
		src, err := parseSource(c.String("parse"), in, warn)
		q.lines, _ = src.(lineNumberer)
		if err == nil {
			src = warningOfSurprises(src, c.Bool("tombstone"), c.Bool("keep-partitions"), warn)
		}
		return src, err
	}
	src, err := newSource(c.String("input"), in, warn)
	q.lines, _ = src.(lineNumberer)
	if table, ok := src.(*tableSource); ok {
		table.keysOnly, table.defaultKey = c.Bool("tombstone"), c.IsSet("key")
	}
	return src, err
}

// warningOfSurprises names the fields of --parse that are not written as they read.
func warningOfSurprises(src source, tombstones, keepPartitions bool, warn textfile.Warn) source {
	return sourceFunc(func() (*kgo.Record, error) {
		r, err := src.Next()
		switch {
		case err != nil:
			return r, err
		case r.Value == nil && !tombstones:
			warn("a record with an empty value is sent as a tombstone, which deletes its key in a compacted topic")
		case len(r.Value) > 0 && tombstones:
			warn("--tombstone drops the values of the input")
		}
		if r.Partition > 0 && !keepPartitions {
			warn("the partitions of the input count only with --keep-partitions")
		}
		recordops.WarnOf1970(r.Timestamp, warn)
		return r, nil
	})
}

// singleRecordSource yields one empty record.
type singleRecordSource struct{ done bool }

func (o *singleRecordSource) Next() (*kgo.Record, error) {
	if o.done {
		return nil, io.EOF
	}
	o.done = true
	return &kgo.Record{Partition: -1}, nil
}

// recordFiller returns a function that applies the flags to an input record.
func recordFiller(c *cli.Context, defaults *kgo.Record, now time.Time, warn textfile.Warn,
) (func(*kgo.Record) error, error) {
	decodeKey, err := decoder("key-enc", c.String("key-enc"))
	if err != nil {
		return nil, err
	}
	decodeValue, err := decoder("value-enc", c.String("value-enc"))
	if err != nil {
		return nil, err
	}
	var at time.Time
	if t := c.String("timestamp"); t != "" {
		if at, err = units.ParseTime(t, now); err != nil {
			return nil, err
		}
		if err := recordops.CheckTimestamp(t, at); err != nil {
			return nil, exit.Usagef("--timestamp %s", err)
		}
		recordops.WarnOf1970(at, warn)
	}
	var headers []kgo.RecordHeader
	for _, h := range c.StringSlice("header") {
		name, value, ok := strings.Cut(h, "=")
		if !ok {
			return nil, exit.Usagef("-H %s: want NAME=VALUE", h)
		}
		headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	hasPartition, partition := c.IsSet("partition"), int32(c.Int("partition"))
	tombstone := c.Bool("tombstone")
	warnOfOwnTime := sync.OnceFunc(func() { warn("--timestamp has no effect on the records that bring their own") })
	return func(r *kgo.Record) (err error) { // hot path: no flag lookups here
		if r.Key == nil {
			r.Key = defaults.Key
		}
		if r.Key != nil {
			if r.Key, err = decodeKey(r.Key); err != nil {
				return fmt.Errorf("key: %w", err)
			}
		}
		switch {
		case tombstone:
			r.Value = nil
		case r.Value != nil:
			if r.Value, err = decodeValue(r.Value); err != nil {
				return fmt.Errorf("value: %w", err)
			}
		}
		if r.Timestamp.IsZero() {
			r.Timestamp = at
		} else if !at.IsZero() {
			warnOfOwnTime()
		}
		if len(headers) > 0 {
			r.Headers = slices.Concat(r.Headers, headers) // repeated records share the old array
		}
		if hasPartition {
			r.Partition = partition
		}
		return nil
	}, nil
}

// checkTargetTopic checks that the topic and partition to produce to exist, and creates the topic
// with --auto-create.
func checkTargetTopic(l *recordio.Producer, c *cli.Context, q produceOptions) error {
	n, err := l.Prepare(c.Bool("auto-create"))
	if err != nil {
		return err
	}
	if c.IsSet("partition") && (c.Int("partition") < 0 || c.Int("partition") >= n) {
		return &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("topic %s has partitions 0 to %d, no %d", q.topic, n-1, c.Int("partition"))}
	}
	return nil
}

// produceRun is the state of a running produce command. Callbacks run on the client's goroutines.
type produceRun struct {
	mu struct {
		sync.Mutex
		produceResult
		account account
		leftOut int // dead letters that cannot be put back
		keys    recordops.WrittenKeys
		err     error
	}
	stop context.CancelFunc // stops reading the input
}

// produceAll sends everything the source has. It stops at the first error, of the input or of a record.
func produceAll(ctx context.Context, l *recordio.Producer, q produceOptions) (produceResult, error) {
	begin := l.Session.Now()
	defer q.stopReading()
	w := &produceRun{stop: q.stopReading}
	w.mu.topic = q.topic
	if err := sendRecords(q.reading, l, q, w); err != nil && ctx.Err() == nil {
		w.fail(err)
	}
	err := l.Flush()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.elapsed = l.Session.Now().Sub(begin)
	if err == nil && w.mu.leftOut > 0 {
		err = errors.New(humanize.Count(w.mu.leftOut, "dead letter") + " could not be put back")
	}
	if err = cmp.Or(ctx.Err(), w.mu.err, err); err == nil {
		err = w.followKeysLocked(ctx, l, q)
	} else if w.mu.records > 0 || len(w.mu.account.failed) > 0 {
		l.Session.Say("%s", &w.mu.account)
	}
	// An endless input ends with an interrupt, and its records are written too.
	for _, warning := range w.mu.keys.CheckSettings(context.WithoutCancel(ctx), l.Ops(), begin) {
		l.Session.Warn("%s", warning)
	}
	return w.mu.produceResult, err
}

// followKeysLocked warns of keys that the topic has elsewhere, or sends a tombstone there.
func (w *produceRun) followKeysLocked(ctx context.Context, l *recordio.Producer, q produceOptions) error {
	copies, warning := w.mu.keys.Check(ctx, l.Ops())
	if warning != "" {
		l.Session.Warn("%s; -p chooses a partition", warning)
	}
	if len(copies) == 0 {
		return ctx.Err()
	}
	direct, err := l.Derive(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.AllowIdempotentProduceCancellation())
	if err != nil {
		return err
	}
	defer direct.Close()
	ctx, cancel := context.WithTimeout(ctx, l.Timeout)
	defer cancel()
	return exit.Each(direct.ProduceSync(ctx, copies...), func(sent kgo.ProduceResult) error {
		if sent.Err == nil {
			l.Session.Say("the tombstone also followed its key to partition %d", sent.Record.Partition)
			w.countLocked(l, q, sent.Record)
		}
		return exit.About(fmt.Sprint("the tombstone for partition ", sent.Record.Partition), sent.Err)
	})
}

// sendRecords reads records and hands them to the client until the source ends or something failed.
func sendRecords(ctx context.Context, l *recordio.Producer, q produceOptions, w *produceRun) error {
	pace, putBack := recordio.NewPacer(q.limit), puttingBack(ctx, l, q.topic)
	for n := int64(1); ; n++ {
		r, err := q.src.Next()
		if errors.Is(err, io.EOF) || ctx.Err() != nil { // the latter may have cut the record short
			return nil
		}
		at := inputPlace{record: n}
		if q.lines != nil && r != nil { // an error of reading names its line itself
			at.line = int64(q.lines.Line())
		}
		if err == nil {
			err = putBack(r)
		}
		if errors.Is(err, recordops.ErrNoOriginal) {
			w.leaveOut(l, at, err)
			continue
		}
		if err == nil {
			err = q.fill(r)
		}
		if err == nil && q.keep && r.Partition < 0 {
			err = errors.New("has no partition, which --keep-partitions requires")
		}
		if err != nil {
			return exit.About(at.String()+" of the input", err)
		}
		if err := pace.Wait(ctx, int64(len(r.Key)+len(r.Value))); err != nil {
			return nil
		}
		l.Send(r, func(r *kgo.Record, err error) { w.recordOutcome(l, q, at, r, err) })
		if ctx.Err() != nil {
			return nil
		}
	}
}

func (w *produceRun) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.err == nil {
		w.mu.err = err
	}
	w.stop()
}

func (w *produceRun) recordOutcome(l *recordio.Producer, q produceOptions, at inputPlace, r *kgo.Record, err error) {
	if err != nil {
		w.fail(exit.About(at.String(), err))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.account.add(at, err)
	if err != nil {
		return
	}
	if q.byKey {
		w.mu.keys.Add(r)
	} else {
		w.mu.keys.AddPlaced(r)
	}
	w.countLocked(l, q, r)
}

// countLocked counts and prints a record that was written.
func (w *produceRun) countLocked(l *recordio.Producer, q produceOptions, r *kgo.Record) {
	w.mu.records++
	w.mu.bytes += int64(len(r.Key) + len(r.Value))
	if q.print {
		b := recordops.AppendString([]byte(`{"topic":`), []byte(r.Topic))
		b = strconv.AppendInt(append(b, `,"partition":`...), int64(r.Partition), 10)
		b = strconv.AppendInt(append(b, `,"offset":`...), r.Offset, 10)
		b = append(recordops.AppendTimestamp(append(b, `,"timestamp":`...), r.Timestamp), '}', '\n')
		l.Session.Out.Write(b)
	}
}
