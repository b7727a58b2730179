package kafkatools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
)

func consoleConsumerTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-console-consumer", usage: "print records to stdout (Kafka-compatible)",
		options: commonOptions(
			toolOption{"topic", valueOption, "`TOPIC` to read"},
			toolOption{"include", valueOption, "`REGEX` of topics to read"},
			toolOption{"whitelist", valueOption, "`REGEX`; same as --include"},
			toolOption{"partition", valueOption, "consume only partition `N`"},
			toolOption{"offset", valueOption, "with --partition, the `OFFSET` to start at: a number, earliest or " +
				"latest (default)"},
			toolOption{"from-beginning", switchOption, "start at the earliest record if the group has no committed offset"},
			toolOption{"max-messages", valueOption, "stop after `N` records"},
			toolOption{"timeout-ms", valueOption, "stop if no record arrives for `MILLISECONDS`"},
			toolOption{"group", valueOption, "consume as a member of `GROUP`"},
			toolOption{"isolation-level", valueOption, "`LEVEL`: read_uncommitted (default) or read_committed"},
			toolOption{
				"formatter-property", valueOption,
				"`KEY=VALUE`: print.key, print.value, print.timestamp, print.partition, print.offset, print.epoch, print.headers, key.separator, " +
					"line.separator, headers.separator, null.literal, key.deserializer, value.deserializer, " +
					"headers.deserializer",
			},
			toolOption{"property", valueOption, "`KEY=VALUE`; same as --formatter-property"},
			toolOption{"formatter", valueOption, "`CLASS`: Kafka's DefaultMessageFormatter or NoOpMessageFormatter"},
			toolOption{"formatter-config", valueOption, "`FILE` of formatter properties"},
			toolOption{"consumer-property", listOption, "consumer property as `KEY=VALUE`"},
			toolOption{"command-property", listOption, "consumer property as `KEY=VALUE`"},
			toolOption{"consumer.config", valueOption, "consumer properties `FILE`"},
			toolOption{"key-deserializer", valueOption, "key deserializer `CLASS`: one of Kafka's built-in classes, " +
				"such as LongDeserializer"},
			toolOption{"value-deserializer", valueOption, "value deserializer `CLASS`: one of Kafka's built-in classes"},
			toolOption{"skip-message-on-error", switchOption, "skip records that cannot be deserialized"},
			toolOption{"enable-systest-events", switchOption, "accepted without effect"},
		),
		examples: []string{
			"kctl kafka-console-consumer --bootstrap-server localhost:9092 --topic orders --from-beginning --max-messages 10",
			"kctl kafka-console-consumer --bootstrap-server localhost:9092 --topic orders --group billing --formatter-property print.key=true",
		},
		run: runConsoleConsumer,
	}
}

func runConsoleConsumer(a *toolCall) error {
	format, errFormat := a.consoleFormat()
	most, errMost := a.int("max-messages", -1)
	q, err := a.subscription()
	if err := cmp.Or(errFormat, errMost, err); err != nil {
		return err
	}
	l, err := a.connectConsumer(&q)
	if err != nil {
		return err
	}
	defer l.Close()
	n := 0
	if most != 0 {
		err = q.Read(a.ctx, l, func(_ *kgo.FetchPartition, r *kgo.Record) (bool, error) {
			n++
			return n != most, a.printRecord(format, r)
		})
	}
	if errors.Is(err, recordio.ErrIdle) {
		a.s.Info("ERROR Error processing message, terminating consumer process: " +
			"org.apache.kafka.common.errors.TimeoutException")
	}
	a.s.Info("Processed a total of %d messages", n)
	if errors.Is(err, recordio.ErrIdle) || errors.Is(err, context.Canceled) { // Ctrl-C is the normal way to exit
		return nil
	}
	return err
}

func (a *toolCall) printRecord(f *consoleFormat, r *kgo.Record) error {
	text, err := f.format(r)
	if err == nil {
		return a.s.WriteRecord(r, text)
	}
	err = fmt.Errorf("%s-%d@%d: %w", r.Topic, r.Partition, r.Offset, err)
	if a.has("skip-message-on-error") {
		a.s.Info("ERROR Error processing message, skipping this message: %s", err)
		return nil
	}
	return err
}

// subscription builds the console consumer's subscription from its options and properties.
func (a *toolCall) subscription() (q recordio.Subscription, err error) {
	options := properties{"isolation.level": a.value("isolation-level"), "group.id": a.value("group")}
	if a.has("from-beginning") {
		options["auto.offset.reset"] = "earliest"
	}
	rest, err := a.clientProperties(admin.ProducerProperties, options)
	if err != nil {
		return q, err
	}
	timeout, errTimeout := a.int("timeout-ms", -1)
	if timeout >= 0 {
		q.IdleTimeout = units.MillisToDuration(max(timeout, 1))
	}
	q.Start, err = a.resetOffset(rest.take("auto.offset.reset", ""))
	q.Options = []kgo.Opt{kgo.ConsumeResetOffset(q.Start)}
	if !rest.takeSwitch("enable.auto.commit", true) {
		q.Commit = recordio.CommitNever
	}
	if !a.has("partition") {
		q.Group = rest.take("group.id", "")
	}
	if q.Group != "" && rest["group.instance.id"] != "" {
		q.Options = append(q.Options, kgo.InstanceID(rest.take("group.instance.id", "")))
	}
	if rest.takeSwitch("allow.auto.create.topics", true) {
		q.Options = append(q.Options, kgo.AllowAutoTopicCreation())
	}
	a.warnOfUnusedProperties(rest)
	return q, cmp.Or(errTimeout, err)
}

// connectConsumer connects, and completes a subscription with its isolation level and its topics.
func (a *toolCall) connectConsumer(q *recordio.Subscription) (*admin.Client, error) {
	c, err := a.context()
	if err != nil {
		return nil, err
	}
	l, err := admin.Connect(a.s, c)
	if err != nil {
		return nil, err
	}
	q.Isolation, err = recordio.IsolationLevel(c, l.Props, kgo.ReadUncommitted())
	topics, errTopics := a.consumedTopics(l, q.Start)
	if err := cmp.Or(err, errTopics); err != nil {
		l.Close()
		return nil, err
	}
	q.Options = append(q.Options, topics...)
	return l, nil
}

func (a *toolCall) consumedTopics(l *admin.Client, reset kgo.Offset) ([]kgo.Opt, error) {
	topic := a.value("topic")
	if topic == "" {
		pattern := strings.ReplaceAll(a.firstValue("include", "whitelist"), ",", "|")
		return []kgo.Opt{kgo.ConsumeRegex(), kgo.ConsumeTopics("^(?:" + pattern + ")$")}, nil
	}
	if !a.has("partition") {
		return []kgo.Opt{kgo.ConsumeTopics(topic)}, nil
	}
	partition, errPartition := requiredNumber[int32](a, "partition")
	start, err := a.partitionStart(l, partition, reset)
	only := map[string]map[int32]kgo.Offset{topic: {partition: start}}
	return []kgo.Opt{kgo.ConsumePartitions(only)}, cmp.Or(errPartition, err)
}

// partitionStart parses --offset. An offset outside the log is clamped to the log's start or end,
// unless auto.offset.reset specifies another policy.
func (a *toolCall) partitionStart(l *admin.Client, partition int32, reset kgo.Offset) (kgo.Offset, error) {
	text := strings.ToLower(a.value("offset"))
	switch text {
	case "":
		return reset, nil
	case "earliest", "latest":
		return a.resetOffset(text)
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return reset, exit.Usagef("The provided offset value '%s' is incorrect. Valid values are 'earliest', "+
			"'latest', or a non-negative long.", text)
	}
	ctx, cancel := context.WithTimeout(a.ctx, l.Timeout)
	defer cancel()
	logs, _ := l.LogRanges(ctx, []string{a.value("topic")}, kgo.ReadUncommitted()) // the consumer waits or fails
	for _, g := range logs {
		if g.Partition == partition && reset == kgo.NewOffset().AtEnd() {
			n = recordio.ClampOffset(a.s, g, n)
		}
	}
	return kgo.NewOffset().At(n), nil
}

// resetOffset reads auto.offset.reset, with the values of Java and of librdkafka.
func (a *toolCall) resetOffset(policy string) (kgo.Offset, error) {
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
	return kgo.Offset{}, exit.Usagef("auto.offset.reset=%s: expected earliest, latest, none or by_duration:PnDTnHnMnS", policy)
}
