package kafkatools

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/groupstart"
	"github.com/karstlog/karst/internal/textfile"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/recordops"
)

func consoleProducerAlias(*ui.Session) Alias {
	return Alias{
		name: "kafka-console-producer", usage: "as Kafka's tool: a record for each line of stdin",
		options: commonOptions(
			aliasOption{"broker-list", valueOption, "`HOST:PORT`, as --bootstrap-server"},
			aliasOption{"topic", valueOption, "`TOPIC` to write to"},
			aliasOption{
				"reader-property", valueOption,
				"`KEY=VALUE`: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, headers.key.separator, " +
					"null.marker, ignore.error",
			},
			aliasOption{"property", valueOption, "`KEY=VALUE`, as --reader-property"},
			aliasOption{"reader-config", valueOption, "`FILE` of reader properties"},
			aliasOption{"producer-property", listOption, "`KEY=VALUE` of the producer"},
			aliasOption{"command-property", listOption, "`KEY=VALUE` of the producer"},
			aliasOption{"producer.config", valueOption, "properties `FILE` of the producer"},
			aliasOption{"request-required-acks", valueOption, "`ACKS`: all, 1 or 0"},
			aliasOption{"compression-codec", optionalOption, "`CODEC`: none, gzip (default), snappy, lz4, zstd"},
			aliasOption{"sync", switchOption, "wait for each record"},
			aliasOption{"batch-size", valueOption, "`N` bytes, accepted without effect"},
			aliasOption{"timeout", valueOption, "`MILLISECONDS` a batch waits for more"},
			aliasOption{"message-send-max-retries", valueOption, "`N` retries, accepted without effect"},
			aliasOption{"retry-backoff-ms", valueOption, "accepted without effect"},
			aliasOption{"request-timeout-ms", valueOption, "accepted without effect"},
			aliasOption{"metadata-expiry-ms", valueOption, "accepted without effect"},
			aliasOption{"max-block-ms", valueOption, "accepted without effect"},
			aliasOption{"max-memory-bytes", valueOption, "accepted without effect"},
			aliasOption{"max-partition-memory-bytes", valueOption, "accepted without effect"},
			aliasOption{"socket-buffer-size", valueOption, "accepted without effect"},
			aliasOption{"line-reader", valueOption, "accepted without effect"},
		),
		examples: []string{
			"kctl kafka-console-producer --bootstrap-server localhost:9092 --topic orders",
			"kctl kafka-console-producer --bootstrap-server localhost:9092 --topic orders --reader-property parse.key=true --reader-property " +
				"key.separator=:",
		},
		run: runConsoleProducer,
	}
}

// optionPairs collects KEY=VALUE options, which may be comma-separated, into a map.
func (a *aliasCall) optionPairs(names ...string) (map[string]string, error) {
	out := map[string]string{}
	for _, n := range names {
		for _, p := range a.values[n] {
			key, value, ok := strings.Cut(p, "=")
			if !ok && p != "" {
				return nil, exit.Usagef("--%s %s: want KEY=VALUE", n, p)
			}
			out[key] = value
		}
	}
	return out, nil
}

// mergedProperties merges KEY=VALUE options over an optional properties file.
func (a *aliasCall) mergedProperties(file string, names ...string) (map[string]string, error) {
	given, err := a.optionPairs(names...)
	if err != nil || file == "" {
		return given, err
	}
	all, err := a.s.ReadProperties(file)
	if err == nil {
		maps.Copy(all, given)
	}
	return all, err
}

// consoleClient returns the cli.Context to connect with, and the client's properties.
// Properties on the command line win over those of the client's file.
func (a *aliasCall) consoleClient(option string) (*cli.Context, map[string]string, error) {
	given, err := a.optionPairs(option, "command-property")
	if err != nil {
		return nil, nil, err
	}
	c, err := a.context(propertyList(given)...)
	if err != nil {
		return nil, nil, err
	}
	all, err := admin.CommandConfig(a.s, c)
	if err != nil {
		return nil, nil, err
	}
	for name, value := range given {
		all[admin.PropertyName(name)] = value
	}
	return c, all, nil
}

func runConsoleProducer(a *aliasCall) error {
	topic := a.value("topic")
	if topic == "" {
		return exit.Usagef("Missing required option(s) [topic]")
	}
	props, err := a.mergedProperties(a.value("reader-config"), "property", "reader-property")
	if err != nil {
		return err
	}
	c, client, err := a.consoleClient("producer-property")
	if err != nil {
		return err
	}
	opts, err := producerOptions(a, client)
	if err != nil {
		return err
	}
	timeout, err := units.ParseDuration(cmp.Or(client["delivery.timeout.ms"], "2m")) // Kafka's default
	if err != nil {
		return err
	}
	var retries recordio.RetryLog
	report := func(_ *kgo.Record, err error) {
		if errors.Is(err, kgo.ErrRecordTimeout) {
			err = retries.Explain("no acknowledgement for " + timeout.String())
		}
		if err != nil {
			a.s.Say("ERROR Error when sending message to topic %s: %s", topic, kafkaText(err))
		}
	}
	opts = append(opts, kgo.WithLogger(&retries), kgo.RecordDeliveryTimeout(max(timeout, time.Second)))
	l, err := admin.Connect(a.s, c, admin.With(append(opts, kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(10))...))
	if err != nil {
		return err
	}
	defer l.Close()
	read := newConsoleReader(textfile.NewReader(a.s.Stdin()), props)
	var failed error
	for n := 1; ; n++ {
		if a.s.InTTY {
			fmt.Fprint(a.s.Stderr, ">")
		}
		r, err := read.next(n)
		err = cmp.Or(a.ctx.Err(), err) // an interrupt may have cut the line short
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return errors.Join(err, l.Kafka.Flush(a.ctx))
		}
		r.Topic = topic
		if a.has("sync") {
			if err := l.Kafka.ProduceSync(a.ctx, r).FirstErr(); err != nil {
				report(r, err)
				failed = err
			}
			continue
		}
		l.Kafka.Produce(a.ctx, r, report)
	}
	return errors.Join(failed, l.Kafka.Flush(a.ctx))
}

func propertyList(m map[string]string) []string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, k+"="+m[k])
	}
	return out
}

func producerOptions(a *aliasCall, client map[string]string) ([]kgo.Opt, error) {
	opts := []kgo.Opt{kgo.AllowIdempotentProduceCancellation()}
	acks := cmp.Or(a.value("request-required-acks"), client["acks"], "all")
	idempotent := !strings.EqualFold(client["enable.idempotence"], "false")
	switch acks {
	case "all", "-1":
	case "1":
		opts, idempotent = append(opts, kgo.RequiredAcks(kgo.LeaderAck())), false
	case "0":
		opts, idempotent = append(opts, kgo.RequiredAcks(kgo.NoAck())), false
	default:
		return nil, exit.Usagef("--request-required-acks %s: want all, 1 or 0", acks)
	}
	if !idempotent {
		opts = append(opts, kgo.DisableIdempotentWrite())
	}
	name := client["compression.type"]
	if a.has("compression-codec") {
		name = cmp.Or(a.value("compression-codec"), "gzip")
	}
	codec, err := recordio.CompressionCodec(cmp.Or(name, "none"))
	if err != nil {
		return nil, err
	}
	linger := 0
	if v := cmp.Or(a.value("timeout"), client["linger.ms"]); v != "" {
		if linger, err = strconv.Atoi(v); err != nil {
			return nil, exit.Usagef("linger.ms %s: want milliseconds", v)
		}
	}
	return append(opts, kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(units.Millis(linger))), nil
}

// consoleReader parses the console producer's input lines into records. A line has the form
// [headers TAB] [key TAB] value.
type consoleReader struct {
	in                                 *bufio.Reader
	parseKey, parseHeaders, ignore     bool
	keySep, headersSep, headerSep, hkv string
	null                               string
	hasNull                            bool
}

func newConsoleReader(in io.Reader, p map[string]string) *consoleReader {
	on := func(name string) bool { return strings.EqualFold(strings.TrimSpace(p[name]), "true") }
	r := &consoleReader{
		in: bufio.NewReader(in), parseKey: on("parse.key"), parseHeaders: on("parse.headers"), ignore: on("ignore.error"),
		keySep: cmp.Or(p["key.separator"], "\t"), headersSep: cmp.Or(p["headers.delimiter"], "\t"),
		headerSep: cmp.Or(p["headers.separator"], ","), hkv: cmp.Or(p["headers.key.separator"], ":"),
	}
	r.null, r.hasNull = p["null.marker"]
	return r
}

func (c *consoleReader) next(n int) (*kgo.Record, error) {
	line, err := c.in.ReadString('\n')
	if line == "" && err != nil {
		return nil, err
	}
	line = strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r")
	r := &kgo.Record{}
	if c.parseHeaders {
		head, rest, ok := strings.Cut(line, c.headersSep)
		switch {
		case ok:
			line = rest
			if r.Headers, err = c.splitHeaders(head, n); err != nil {
				return nil, err
			}
		case !c.ignore:
			return nil, toolError("No header delimiter found on line number %d: '%s'", n, line)
		}
	}
	if c.parseKey {
		key, rest, ok := strings.Cut(line, c.keySep)
		switch {
		case ok:
			line = rest
			r.Key = c.bytes(key)
		case !c.ignore:
			return nil, toolError("No key separator found on line number %d: '%s'", n, line)
		}
	}
	r.Value = c.bytes(line)
	return r, nil
}

func (c *consoleReader) bytes(s string) []byte {
	if c.hasNull && s == c.null {
		return nil
	}
	return []byte(s)
}

func (c *consoleReader) splitHeaders(text string, n int) ([]kgo.RecordHeader, error) {
	if c.hasNull && text == c.null {
		return nil, nil
	}
	var out []kgo.RecordHeader
	for _, h := range strings.Split(text, c.headerSep) {
		key, value, ok := strings.Cut(h, c.hkv)
		if !ok && !c.ignore {
			return nil, toolError("No header key separator found in pair '%s' on line number %d", h, n)
		}
		out = append(out, kgo.RecordHeader{Key: key, Value: c.bytes(value)})
	}
	return out, nil
}

func consoleConsumerAlias(*ui.Session) Alias {
	return Alias{
		name: "kafka-console-consumer", usage: "as Kafka's tool: records to stdout",
		options: commonOptions(
			aliasOption{"topic", valueOption, "`TOPIC` to read"},
			aliasOption{"include", valueOption, "`REGEX` of topics to read"},
			aliasOption{"whitelist", valueOption, "`REGEX`, as --include"},
			aliasOption{"partition", valueOption, "`N`: only this partition"},
			aliasOption{"offset", valueOption, "`OFFSET` to begin at with --partition: a number, earliest or latest (default)"},
			aliasOption{"from-beginning", switchOption, "begin with the oldest record where the group has no offset"},
			aliasOption{"max-messages", valueOption, "stop after `N` records"},
			aliasOption{"timeout-ms", valueOption, "stop when no record comes for `MILLISECONDS`"},
			aliasOption{"group", valueOption, "as a member of `GROUP`"},
			aliasOption{"isolation-level", valueOption, "`LEVEL`: read_uncommitted (default) or read_committed"},
			aliasOption{
				"formatter-property", valueOption,
				"`KEY=VALUE`: print.key, print.value, print.timestamp, print.partition, print.offset, print.epoch, print.headers, key.separator, " +
					"line.separator, headers.separator, null.literal",
			},
			aliasOption{"property", valueOption, "`KEY=VALUE`, as --formatter-property"},
			aliasOption{"formatter", valueOption, "`CLASS`, accepted without effect"},
			aliasOption{"formatter-config", valueOption, "`FILE` of formatter properties"},
			aliasOption{"consumer-property", listOption, "`KEY=VALUE` of the consumer"},
			aliasOption{"command-property", listOption, "`KEY=VALUE` of the consumer"},
			aliasOption{"consumer.config", valueOption, "properties `FILE` of the consumer"},
			aliasOption{"key-deserializer", valueOption, "`CLASS`, accepted without effect"},
			aliasOption{"value-deserializer", valueOption, "`CLASS`, accepted without effect"},
			aliasOption{"skip-message-on-error", switchOption, "accepted without effect"},
			aliasOption{"enable-systest-events", switchOption, "accepted without effect"},
		),
		examples: []string{
			"kctl kafka-console-consumer --bootstrap-server localhost:9092 --topic orders --from-beginning --max-messages 10",
			"kctl kafka-console-consumer --bootstrap-server localhost:9092 --topic orders --group billing --formatter-property print.key=true",
		},
		run: runConsoleConsumer,
	}
}

func runConsoleConsumer(a *aliasCall) error {
	props, err := a.mergedProperties(a.value("formatter-config"), "property", "formatter-property")
	if err != nil {
		return err
	}
	c, client, err := a.consoleClient("consumer-property")
	if err != nil {
		return err
	}
	if a.has("topic") == (a.firstValue("include", "whitelist") != "") {
		return exit.Usagef("Exactly one of --include/--topic is required.")
	}
	most, err := a.int("max-messages", -1)
	if err != nil {
		return err
	}
	timeout, err := a.int("timeout-ms", -1)
	if err != nil {
		return err
	}
	opts, err := consumerOptions(a, client)
	if err != nil {
		return err
	}
	l, err := admin.Connect(a.s, c, admin.With(opts...))
	if err != nil {
		return err
	}
	defer l.Close()
	if a.has("topic") {
		makeTopic(a.ctx, l, a.value("topic"))
	}
	n, err := printRecords(a, l.Kafka, newConsoleFormat(props), most, units.Millis(timeout))
	a.s.Say("Processed a total of %d messages", n)
	if errors.Is(err, context.Canceled) {
		err = nil // Ctrl-C is how it ends
	}
	if err == nil && a.commitsOffsets(client) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(a.ctx), 5*time.Second)
		defer cancel()
		return l.Kafka.CommitUncommittedOffsets(ctx)
	}
	return err
}

// commitsOffsets reports whether the console consumer stores offsets.
func (a *aliasCall) commitsOffsets(client map[string]string) bool {
	return cmp.Or(a.value("group"), client["group.id"]) != "" && !a.has("partition") &&
		!strings.EqualFold(client["enable.auto.commit"], "false")
}

// makeTopic triggers automatic topic creation, as Kafka's consumer does.
func makeTopic(ctx context.Context, l *admin.Client, topic string) {
	req := ops.MetadataRequest([]string{topic})
	req.AllowAutoTopicCreation = true
	_, _ = req.RequestWith(ctx, l.Kafka)
}

func consumerOptions(a *aliasCall, client map[string]string) ([]kgo.Opt, error) {
	begin, err := a.resetOffset(client["auto.offset.reset"])
	if err != nil {
		return nil, err
	}
	isolation := kgo.ReadUncommitted()
	switch level := cmp.Or(a.value("isolation-level"), client["isolation.level"], "read_uncommitted"); level {
	case "read_committed":
		isolation = kgo.ReadCommitted()
	case "read_uncommitted":
	default:
		return nil, exit.Usagef("--isolation-level %s: want read_uncommitted or read_committed", level)
	}
	opts := []kgo.Opt{kgo.FetchIsolationLevel(isolation)}
	if a.has("partition") {
		p, err := a.int("partition", -1)
		if err != nil {
			return nil, err
		}
		if begin, err = consoleOffset(a.value("offset"), begin); err != nil {
			return nil, err
		}
		return append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{a.value("topic"): {int32(p): begin}})), nil
	}
	opts = append(opts, kgo.ConsumeStartOffset(begin), kgo.ConsumeResetOffset(begin))
	if a.has("topic") {
		opts = append(opts, kgo.ConsumeTopics(a.value("topic")))
	} else {
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^(?:"+strings.ReplaceAll(a.firstValue("include", "whitelist"), ",", "|")+")$"))
	}
	if group := cmp.Or(a.value("group"), client["group.id"]); group != "" {
		opts = append(opts, kgo.ConsumerGroup(group))
		if a.commitsOffsets(client) { // automatic commits cover only earlier polls, which are printed
			opts = append(opts, groupstart.Hook(func(ctx context.Context, cl *kgo.Client, starts groupstart.Offsets, err error) {
				recordio.CommitStarts(ctx, a.s, cl, starts, err)
			})...)
		} else {
			opts = append(opts, kgo.DisableAutoCommit())
		}
		if id := client["group.instance.id"]; id != "" {
			opts = append(opts, kgo.InstanceID(id))
		}
	}
	if id := client["client.id"]; id != "" {
		opts = append(opts, kgo.ClientID(id))
	}
	return opts, nil
}

// resetOffset reads auto.offset.reset, with the values of Java and of librdkafka.
func (a *aliasCall) resetOffset(policy string) (kgo.Offset, error) {
	if a.has("from-beginning") {
		policy = "earliest"
	}
	if text, ok := strings.CutPrefix(policy, "by_duration:"); ok {
		d, err := units.ParseISODuration(text)
		return kgo.NewOffset().AfterMilli(max(0, a.s.Now().Add(-d).UnixMilli())), err
	}
	switch strings.ToLower(policy) {
	case "earliest", "smallest", "beginning":
		return kgo.NewOffset().AtStart(), nil
	case "", "latest", "largest", "end":
		return kgo.NewOffset().AtEnd(), nil
	case "none", "error":
		return kgo.NewOffset().AtCommitted(), nil
	}
	return kgo.Offset{}, exit.Usagef("auto.offset.reset=%s: want earliest, latest, none or by_duration:PnDTnHnMnS", policy)
}

func consoleOffset(text string, otherwise kgo.Offset) (kgo.Offset, error) {
	switch text {
	case "":
		return otherwise, nil
	case "earliest":
		return kgo.NewOffset().AtStart(), nil
	case "latest":
		return kgo.NewOffset().AtEnd(), nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return otherwise, exit.Usagef("The provided offset value '%s' is incorrect. Valid values are 'earliest', 'latest', or a "+
			"non-negative long.", text)
	}
	return kgo.NewOffset().At(n), nil
}

// printRecords prints records until the maximum number is reached, or no record arrives for the
// given time. It does not commit the offsets of records that were fetched but not printed.
func printRecords(a *aliasCall, cl *kgo.Client, f *consoleFormat, most int, timeout time.Duration) (n int, err error) {
	for most < 0 || n < most {
		limit := 0
		if most > 0 {
			limit = most - n
		}
		ctx, cancel := a.ctx, context.CancelFunc(func() {})
		if timeout >= 0 && a.has("timeout-ms") {
			ctx, cancel = context.WithTimeout(a.ctx, timeout)
		}
		fetches := cl.PollRecords(ctx, limit)
		cancel()
		if a.ctx.Err() != nil && fetches.Empty() { // polled records are committed, so they must be printed
			return n, a.ctx.Err()
		}
		recordops.RestoreTimestamps(fetches)
		timedOut := fetches.Empty() && ctx.Err() != nil
		if err := recordio.PollError(a.s, fetches); err != nil {
			return n, err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			_ = a.s.WriteRecord(r, f.format(r)) // flush returns the same error
			n++
		})
		if err := a.s.Flush(); err != nil {
			return n, err
		}
		if timedOut {
			a.s.Say("ERROR Error processing message, terminating consumer process: org.apache.kafka.common.errors.TimeoutException")
			return n, nil
		}
	}
	return n, nil
}
