// Package recordcmd implements `kctl produce` and `kctl consume`, with their input and output
// formats. Produce reads records from a source, such as lines, JSON, CSV or a --parse format,
// encodes them with their schemas and sends them. Consume plans the offset ranges to read, and then
// filters, decodes and formats the records. Package recordio has the underlying producer and
// consumers.
package recordcmd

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
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/textfile"
)

// produceResult is the summary that `kctl produce` prints.
type produceResult struct {
	topic          string
	records, bytes int64
	elapsed        time.Duration
}

func producedColumns() []output.Column[produceResult] {
	return []output.Column[produceResult]{
		{Key: "topic", Doc: "the destination topic", Value: func(p produceResult) any { return p.topic }},
		{
			Key: "records", Doc: "number of records that the broker acknowledged",
			Value: func(p produceResult) any { return p.records },
		},
		{Key: "bytes", Doc: "total size of the keys and values in bytes", Value: func(p produceResult) any { return p.bytes }},
		{
			Key: "seconds", Doc: "elapsed time in seconds",
			Value: func(p produceResult) any { return math.Round(p.elapsed.Seconds()*1000) / 1000 },
		},
	}
}

func ProduceCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "produce",
		Usage:     "write records from stdin, a file or a generator",
		ArgsUsage: "TOPIC",
		Description: cmdline.BuildDescription("Writes records to a topic. By default, each line of stdin becomes the value "+
			"of one record. Use --parse or --input to read keys, headers or other formats, and --gen to generate "+
			"test data.\n\n"+
			"Input formats (--input): lines (one value per line), raw (the whole input is one value), jsonl (the "+
			"output of kctl consume -o jsonl), csv (with a header row of the columns key, value, partition, "+
			"timestamp, headers and header.NAME), nul (zero-terminated values), fixed:N (N bytes per value), len32 "+
			"(each value has a 4-byte length prefix). lines, jsonl and csv are read as text, so CRLF line endings, a "+
			"byte order mark and UTF-16 are converted. The other formats preserve every byte.\n\n"+
			"--parse reads the input with a format string, using the same placeholders as kctl consume -f. For "+
			"example, '%k:%v\\n' reads a key, a colon and a value from each line.\n\n"+
			"If the --parse format ends in \\n, the input is read as text. With a single-line format, empty lines "+
			"are skipped, and a line that does not match is an error. With a multi-line format, an empty line in "+
			"place of a field is an error, unless the format contains a regular expression such as %v{re#.*#}. A "+
			"format with a length (%K, %V), a binary number, a zero byte or a different terminator preserves every "+
			"byte.\n\n"+
			"Without -p, keys are hashed to partitions as in the Java producer. A warning is printed if the topic "+
			"already has those keys in other partitions.\n\n"+
			"A tombstone (a null value) erases its key wherever the topic stores it. The command reads the topic "+
			"once, finds the keys that kctl consume --key would match, and writes a tombstone with the stored bytes "+
			"to each partition that contains them. It fails if the search cannot finish, for example without the "+
			"Read permission, and warns about keys that have no values. The search runs at the end of the input, "+
			"and periodically while the input stays open. A binary key matches only those bytes, and -p limits the "+
			"tombstones to that partition.\n\n"+
			"Without --tombstone, an input record that has a partition number, as in the output of kctl consume, "+
			"is treated as a copy: it erases only the same key bytes, and with --keep-partitions there is no "+
			"search.\n\n"+
			"The command warns about tombstones sent to a topic that is not compacted, and about records that will "+
			"expire early because their timestamps are old.\n\n"+
			"With --value-schema, each value must be JSON, and is encoded with a schema from the subject "+
			"TOPIC-value. Lines written by kctl consume --decode -o jsonl specify their own schemas. With "+
			"--proto-file or --proto-subject, the JSON is encoded as plain Protobuf, without a schema id.\n\n"+
			"You can replay dead-letter records to their original topic. If a dead-letter record does not contain a "+
			"copy of the original record, the original is fetched from that topic. If the original cannot be "+
			"fetched, the dead-letter record is skipped with an error. If a replayed record is too large, its "+
			"__dlq.errors.* headers are removed.\n\n"+
			"Records are sent in input order, and the command waits until all are acknowledged. It then prints a "+
			"summary to stderr, or to stdout with -o. The command stops reading the input at the first error. "+
			"In-flight records may still be written after that, so it reports which records were written.",
			"echo hello | kctl produce greetings",
			"kctl produce orders --parse '%k:%v\\n' --file orders.txt -H source=import",
			"kctl produce load --gen 'size=1KiB keys=1000' --repeat 5000 --rate 10MiB/s -z zstd",
			"kctl produce orders -k customer-17 --tombstone"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "key", Aliases: []string{"k"}, Usage: "`KEY`: key for records that have no key in the input"},
			&cli.StringSliceFlag{Name: "header", Aliases: []string{"H"}, Usage: "`NAME=VALUE`: header to add to " +
				"every record; repeatable, and the order is preserved"},
			&cli.IntFlag{Name: "partition", Aliases: []string{"p"}, Usage: "send all records to partition `N` " +
				"(default: partition by key, and spread records that have no key)"},
			&cli.BoolFlag{Name: "keep-partitions", Usage: "send each record to the partition specified in the input"},
			&cli.StringFlag{Name: "file", Usage: "read from `FILE` (default: -, which is stdin)"},
			&cli.StringFlag{Name: "input", Usage: "`FORM`: input format: lines (default), raw, jsonl, csv, nul, " +
				"fixed:N or len32"},
			&cli.StringFlag{Name: "parse", Usage: "`FORMAT`: format string for parsing the input, such as '%k:%v\\n'"},
			&cli.StringFlag{Name: "key-enc", Usage: "`ENCODING`: encoding of -k and of keys in the input: utf8 " +
				"(default), hex or base64"},
			&cli.StringFlag{Name: "value-enc", Usage: "`ENCODING`: encoding of values in the input: utf8 (default), " +
				"hex or base64"},
			&cli.BoolFlag{Name: "tombstone", Usage: "send null values (tombstones); with -k and no input, send a " +
				"single tombstone"},
			&cli.BoolFlag{Name: "find-keys", Value: true, Usage: "search the topic for the keys of tombstones " +
				"(default: enabled; with --find-keys=false, tombstones are sent as specified and may erase nothing)"},
			&cli.StringFlag{Name: "timestamp", Usage: "`TIME`: timestamp for records that have no timestamp in the " +
				"input (default: now)"},
			&cli.StringFlag{Name: "acks", Usage: "`ACKS`: required acknowledgements: all (default), 1 or 0"},
			&cli.StringFlag{Name: "compression", Aliases: []string{"z"}, Usage: "`CODEC`: compression codec: none " +
				"(default), gzip, snappy, lz4 or zstd"},
			&cli.BoolFlag{Name: "idempotent", Usage: "prevent duplicates caused by retries (default: enabled with " +
				"--acks all; disable with --idempotent=false)"},
			&cli.StringFlag{Name: "rate", Usage: "`RATE`: maximum send rate, such as 100/s or 10MiB/s (default: max)"},
			&cli.StringFlag{Name: "gen", Usage: "generate records according to `SPEC`, such as 'size=1KiB keys=1000 seed=1'"},
			&cli.IntFlag{Name: "repeat", Usage: "send each record `N` times, or generate N records with --gen; 0 " +
				"means no limit", Value: 1},
			&cli.BoolFlag{
				Name: "auto-create", Value: true,
				Usage: "let the broker create a missing topic if auto.create.topics.enable allows it (default: " +
					"enabled; disable with --auto-create=false)",
			},
			&cli.BoolFlag{Name: "print", Usage: "print a JSON line to stdout for each record written, with its " +
				"topic, partition, offset and timestamp"},
		}, schemaFlags(), protoFlags(), output.Flags(), admin.ConnectionFlags()),
		Action: s.BindAction(produce),
	})
}

// produceOptions holds the options of one produce command.
type produceOptions struct {
	topic      string
	src        source
	fill       func(*kgo.Record) error
	defaults   *kgo.Record // holds the key for records without one
	schemas    recordops.SchemaChoice
	encoder    *recordops.Encoder
	keyCodec   *recordops.Codec // for the key search, which runs concurrently with the encoder
	limit      ops.Rate
	opts       []kgo.Opt
	print      bool
	keep       bool
	tombstone  bool
	findKeys   bool
	byKey      bool         // records are partitioned by user-supplied keys
	lines      lineNumberer // nil if the input has no lines
	closeInput func() error
	// reading is cancelled by an interrupt or a failed record, even while no input is arriving.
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
		return output.PrintJSONKeyDocs(p, producedColumns())
	}
	if c.NArg() > 1 {
		return exit.Usagef("too many arguments: produce accepts one topic and reads records from stdin, as in `echo " +
			"hello | kctl produce TOPIC`")
	}
	if err := cmdline.CheckArgCount(c, 1, 1, "topic"); err != nil {
		return err
	}
	q, err := parseProduceOptions(s, c)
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
		warned := slices.Contains(c.StringSlice("property"), name+"="+l.Props.Values[name]) // an unused -X has its own warning
		if strings.HasPrefix(name, "partitioner") && !warned {
			s.Warn("the property %s has no effect: keys are always hashed as in the Java producer; use -p to choose "+
				"a partition", name)
		}
	}
	if s.InTTY && c.String("file") == "" && c.String("gen") == "" && !c.Bool("tombstone") {
		s.Info("enter one record per line; press Ctrl-D to finish")
	}
	done, err := produceAll(c.Context, l, q)
	if c.String("output") != "" {
		err = errors.Join(output.PrintRows(p, producedColumns(), []produceResult{done}), err)
	} else if err == nil || done.records > 0 {
		s.Info("%s", done)
	}
	return err
}

func (p produceResult) String() string {
	records := "records"
	if p.records == 1 {
		records = "record"
	}
	text := fmt.Sprintf("%s %s, %s, to %s in %s", humanize.Number(p.records), records, humanize.Size(p.bytes), p.topic,
		p.elapsed.Round(time.Millisecond))
	if p.elapsed > 500*time.Millisecond {
		text += fmt.Sprintf(" (%s/s, %s/s)", humanize.Number(int64(float64(p.records)/p.elapsed.Seconds())),
			humanize.Size(int64(float64(p.bytes)/p.elapsed.Seconds())))
	}
	return text
}

func parseProduceOptions(s *ui.Session, c *cli.Context) (q produceOptions, err error) {
	q = produceOptions{topic: c.Args().First(), print: c.Bool("print"), keep: c.Bool("keep-partitions"), closeInput: func() error { return nil }}
	if q.limit, err = ops.ParseRate(c.String("rate")); err != nil {
		return q, err
	}
	if c.Int("repeat") < 0 {
		return q, exit.Usagef("--repeat must not be negative")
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
		return q, exit.Usagef("specify -p or --keep-partitions, not both")
	}
	if c.IsSet("partition") || q.keep {
		q.opts = append(q.opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	q.byKey = !c.IsSet("partition") && !q.keep && !c.IsSet("gen")
	q.tombstone = c.Bool("tombstone")
	q.findKeys = c.Bool("find-keys") && !c.IsSet("gen") && (q.tombstone || !q.keep)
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
		return nil, exit.Usagef("specify only one of --input, --parse and --gen")
	}
	if c.IsSet("gen") {
		if c.IsSet("file") {
			return nil, exit.Usagef("specify --gen or --file, not both")
		}
		return recordio.NewRandomRecordGenerator(c.String("gen"))
	}
	if c.Bool("tombstone") && ways == 0 && c.String("file") == "" {
		if !c.IsSet("key") {
			return nil, exit.Usagef("--tombstone requires a key; use -k KEY, or an input that contains keys")
		}
		return repeatingSource(&singleRecordSource{}, 1), nil
	}
	in, err := s.Open(q.reading.Done(), cmp.Or(c.String("file"), "-"))
	if err != nil {
		return nil, exit.Usagef("--file: %s", err)
	}
	q.closeInput = func() error { q.stopReading(); return in.Close() }
	warn := s.WarnFuncFor(inputName(c))
	if c.IsSet("parse") {
		src, err := parseSource(c.String("parse"), in, warn)
		q.lines, _ = src.(lineNumberer)
		if err == nil {
			src = withParseWarnings(src, c.Bool("tombstone"), c.Bool("keep-partitions"), warn)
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

// withParseWarnings wraps a --parse source. It warns about fields that are not produced as the
// input suggests, such as an empty value that becomes a tombstone.
func withParseWarnings(src source, tombstones, keepPartitions bool, warn textfile.WarnFunc) source {
	return sourceFunc(func() (*kgo.Record, error) {
		r, err := src.Next()
		switch {
		case err != nil:
			return r, err
		case r.Value == nil && !tombstones:
			warn("a record with an empty value is sent as a tombstone, which deletes its key in a compacted topic")
		case len(r.Value) > 0 && tombstones:
			warn("--tombstone discards the values of the records")
		}
		if r.Partition > 0 && !keepPartitions {
			warn("the partition numbers in the input are ignored without --keep-partitions")
		}
		recordops.WarnOfWrongTimestampUnit(r.Timestamp, warn)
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
func recordFiller(c *cli.Context, defaults *kgo.Record, now time.Time, warn textfile.WarnFunc,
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
		recordops.WarnOfWrongTimestampUnit(at, warn)
	}
	var headers []kgo.RecordHeader
	for _, h := range c.StringSlice("header") {
		name, value, ok := strings.Cut(h, "=")
		if !ok {
			return nil, exit.Usagef("-H %s: expected NAME=VALUE", h)
		}
		headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	hasPartition, partition := c.IsSet("partition"), int32(c.Int("partition"))
	tombstone := c.Bool("tombstone")
	warnOfOwnTime := sync.OnceFunc(func() { warn("--timestamp has no effect on records that have their own timestamp") })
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
	n, err := l.PrepareTopic(c.Bool("auto-create"))
	if err != nil {
		return err
	}
	if c.IsSet("partition") && (c.Int("partition") < 0 || c.Int("partition") >= n) {
		return &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("topic %s has partitions 0 to %d; partition %d "+
			"does not exist", q.topic, n-1, c.Int("partition"))}
	}
	return nil
}

// produceRun is the state of a running produce command. Callbacks run on the client's goroutines.
type produceRun struct {
	mu struct {
		sync.Mutex
		produceResult
		outcomeTracker     outcomeTracker
		skippedDeadLetters int // dead-letter records that cannot be replayed
		keys               recordops.ProduceChecker
		err                error
	}
	stop context.CancelFunc // stops reading the input

	// sending is held while an input record is passed to the client, and during a search for the
	// keys of tombstones. It protects the producer and erasure.
	sending  sync.Mutex
	erasure  recordops.KeyEraser
	searcher sync.WaitGroup // of searchPeriodically
}

// produceAll sends all records from the source. It stops at the first input error or failed record.
func produceAll(ctx context.Context, l *recordio.Producer, q produceOptions) (produceResult, error) {
	begin := l.Session.Now()
	w := &produceRun{stop: q.stopReading, erasure: recordops.KeyEraser{
		Client: l.OpsClient(), Codec: q.keyCodec, Topic: q.topic, MaxBatchBytes: recordio.MaxDecompressedBatchBytes,
		NoAcks: l.Kafka.OptValue(kgo.RequiredAcks) == kgo.NoAck(),
	}}
	w.mu.topic = q.topic
	if err := sendRecords(ctx, l, q, w); err != nil && ctx.Err() == nil {
		w.fail(err)
	}
	q.stopReading()
	w.searcher.Wait()
	err := l.Flush()
	w.erase(ctx, l, q)
	if n, _ := w.erasure.PendingTombstones(); n > 0 {
		l.Session.Warn("the command stopped before it searched for %s, whose records may remain",
			humanize.Count(n, "key"))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.elapsed = l.Session.Now().Sub(begin)
	if err == nil && w.mu.skippedDeadLetters > 0 {
		err = errors.New(humanize.Count(w.mu.skippedDeadLetters, "dead-letter record") + " could not be replayed")
	}
	if err = cmp.Or(ctx.Err(), w.mu.err, err); err == nil {
		if warning := w.mu.keys.CheckKeyPartitioning(ctx, l.OpsClient()); warning != "" {
			l.Session.Warn("%s; use -p to choose a partition", warning)
		}
		err = ctx.Err()
	} else if w.mu.records > 0 || len(w.mu.outcomeTracker.failed) > 0 {
		l.Session.Info("%s", &w.mu.outcomeTracker)
	}
	// An unbounded input ends with an interrupt. Its records were still written, so this check must
	// run anyway.
	for _, warning := range w.mu.keys.CheckSettings(context.WithoutCancel(ctx), l.OpsClient(), begin) {
		l.Session.Warn("%s", warning)
	}
	return w.mu.produceResult, err
}

// sendRecords reads records and hands them to the client until the source ends or something failed.
func sendRecords(command context.Context, l *recordio.Producer, q produceOptions, w *produceRun) error {
	ctx := q.reading
	startSearcher := sync.OnceFunc(func() { w.searcher.Go(func() { w.searchPeriodically(command, l, q) }) })
	limiter, prepareReplay := recordio.NewRateLimiter(q.limit), newDeadLetterReplayer(ctx, l, q.topic)
	for n := int64(1); ; n++ {
		r, err := q.src.Next()
		if errors.Is(err, io.EOF) || ctx.Err() != nil { // cancellation may have truncated the record
			return nil
		}
		at := inputPosition{record: n}
		if q.lines != nil && r != nil { // a read error includes its own line number
			at.line = int64(q.lines.Line())
		}
		var origin recordops.RecordOrigin
		if err == nil {
			origin = recordops.RecordOrigin{ExplicitPartition: !q.byKey, Copied: r.Partition >= 0 && !q.tombstone}
			origin.Encoded = q.encoder.LastKeyWasEncoded()
			err = prepareReplay(r)
		}
		if errors.Is(err, recordops.ErrNoOriginalRecord) {
			w.skipDeadLetter(l, at, err)
			continue
		}
		if err == nil {
			err = q.fill(r)
		}
		if err == nil && q.keep && r.Partition < 0 {
			err = errors.New("no partition is specified, but --keep-partitions requires one")
		}
		if err != nil {
			return exit.Wrap(at.String()+" of the input", err)
		}
		if err := limiter.Wait(ctx, int64(len(r.Key)+len(r.Value))); err != nil {
			return nil
		}
		w.sending.Lock()
		if !q.findKeys || w.erasure.Add(ctx, r, origin) {
			l.Send(r, func(r *kgo.Record, err error) { w.recordOutcome(l, q, at, origin, r, err) })
		} else {
			w.countDeferredTombstone(at)
		}
		if pending, full := w.erasure.PendingTombstones(); full {
			w.erase(command, l, q)
		} else if pending > 0 {
			startSearcher()
		}
		w.sending.Unlock()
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

func (w *produceRun) recordOutcome(l *recordio.Producer, q produceOptions, at inputPosition, from recordops.RecordOrigin,
	r *kgo.Record, err error,
) {
	if err != nil {
		w.fail(exit.Wrap(at.String(), err))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.outcomeTracker.add(at, err)
	if err != nil {
		return
	}
	w.erasure.RecordAck(r, from)
	if q.byKey {
		w.mu.keys.Add(r)
	} else {
		w.mu.keys.AddExplicitPartition(r)
	}
	w.countLocked(l, q, r)
}

// countLocked counts and prints a record that was written.
func (w *produceRun) countLocked(l *recordio.Producer, q produceOptions, r *kgo.Record) {
	w.mu.records++
	w.mu.bytes += int64(len(r.Key) + len(r.Value))
	if q.print {
		b := recordops.AppendJSONString([]byte(`{"topic":`), []byte(r.Topic))
		b = strconv.AppendInt(append(b, `,"partition":`...), int64(r.Partition), 10)
		b = strconv.AppendInt(append(b, `,"offset":`...), r.Offset, 10)
		b = append(recordops.AppendTimestamp(append(b, `,"timestamp":`...), r.Timestamp), '}', '\n')
		l.Session.Out.Write(b)
	}
}
