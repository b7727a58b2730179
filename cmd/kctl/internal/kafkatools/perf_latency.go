package kafkatools

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func latencyTool() Tool {
	return Tool{
		name: "kafka-e2e-latency", usage: "measure end-to-end latency from producer to consumer (Kafka-compatible)",
		operands: true,
		about: perfAbout + "\n\n" +
			"Records are written to partition 0. The older positional form BROKERS TOPIC RECORDS ACKS BYTES [FILE] " +
			"is also supported.",
		options: commonOptions(
			toolOption{"topic", valueOption, "`TOPIC` to write to and read from"},
			toolOption{"num-records", valueOption, "send `N` records, one at a time"},
			toolOption{"producer-acks", valueOption, "`ACKS`: 1 or all"},
			toolOption{"record-size", valueOption, "`BYTES` in each record"},
		),
		examples: []string{
			"kctl kafka-e2e-latency --bootstrap-server localhost:9092 --topic orders --num-records 100 --producer-acks all --record-size 100",
			"kctl kafka-e2e-latency localhost:9092 orders 100 1 100",
		},
		run: runLatency,
	}
}

func runLatency(a *toolCall) error {
	names := []string{"bootstrap-server", "topic", "num-records", "producer-acks", "record-size", "command-config"}
	if len(a.operands) > len(names) {
		return exit.Usagef("too many arguments")
	}
	for i, word := range a.operands {
		a.setDefault(names[i], word)
	}
	records, errRecords := requiredNumber[int64](a, "num-records")
	payload, errPayload := perfValues(a)
	if err := cmp.Or(errRecords, errPayload); err != nil {
		return err
	}
	if a.value("topic") == "" {
		return exit.Usagef("argument --topic is required")
	}
	acks := a.value("producer-acks")
	if acks != "1" && acks != "all" || records < 1 {
		return exit.Usagef("--producer-acks must be 1 or all, and --num-records at least 1")
	}
	rest, err := a.clientProperties("", properties{"acks": acks, "linger.ms": "0"})
	if err != nil {
		return err
	}
	l, err := a.perfProducer(rest, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer l.Close()
	var stats sendStats
	for i := range records {
		sent := time.Now()
		if err := roundTrip(a.ctx, l.Client, payload(i), i == 0); err != nil {
			return err
		}
		stats.add(sent, time.Now(), 0)
		if i%1000 == 0 {
			a.print("%d\t%f", i, 1000*stats.last.Sub(sent).Seconds())
		}
	}
	a.print("Avg latency: %.4f ms", stats.meanMillis())
	a.print("Percentiles: 50th = %.0f, 99th = %.0f, 99.9th = %.0f", stats.millis(0.5), stats.millis(0.99), stats.millis(0.999))
	return nil
}

// roundTrip writes a record and waits until it is read. Reading begins at the first record that is written.
func roundTrip(ctx context.Context, l *admin.Client, value []byte, first bool) error {
	ctx, cancel := context.WithTimeout(ctx, l.Timeout)
	defer cancel()
	sent, err := l.Kafka.ProduceSync(ctx, kgo.KeySliceRecord([]byte{}, value)).First()
	if err != nil {
		return err
	}
	if first {
		l.Kafka.AddConsumePartitions(map[string]map[int32]kgo.Offset{sent.Topic: {sent.Partition: kgo.NewOffset().At(sent.Offset)}})
	}
	for {
		fetches := l.Kafka.PollFetches(ctx)
		if err := fetches.Err(); err != nil ||
			slices.ContainsFunc(fetches.Records(), func(r *kgo.Record) bool { return r.Offset >= sent.Offset }) {
			return err
		}
	}
}
