package kafkatools

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/txnops"
)

func transactionsTool() Tool {
	return Tool{
		name: "kafka-transactions", usage: "list, describe and abort transactions (Kafka-compatible)", operands: true,
		about: "Compatible with the Apache Kafka tool of the same name. Commands: list, describe, " +
			"describe-producers, find-hanging, abort, forceTerminateTransaction.",
		options: commonOptions(
			toolOption{"duration-filter", valueOption, "with list, show only transactions open for longer than " +
				"`MILLISECONDS`"},
			toolOption{"transactional-id-pattern", valueOption, "with list, show only transactional IDs that match " +
				"`REGEX`"},
			toolOption{"transactional-id", valueOption, "`ID` to describe or terminate"},
			toolOption{"transactionalId", valueOption, "`ID`; same as --transactional-id"},
			toolOption{"topic", valueOption, "`TOPIC` for describe-producers, find-hanging and abort"},
			toolOption{"partition", valueOption, "`PARTITION` of the topic specified with --topic"},
			toolOption{"broker-id", valueOption, "only partitions that broker `ID` leads"},
			toolOption{"max-transaction-timeout", valueOption, "with find-hanging, report only transactions whose " +
				"producer has not written for `MINUTES` (default: 15)"},
			toolOption{"start-offset", valueOption, "with abort, the `OFFSET` at which the transaction begins"},
			toolOption{"producer-id", valueOption, "with abort, the producer's `ID` (instead of --start-offset)"},
			toolOption{"producer-epoch", valueOption, "with --producer-id: the producer's `EPOCH`"},
			toolOption{"coordinator-epoch", valueOption, "with --producer-id: the coordinator's `EPOCH`"},
		),
		examples: []string{
			"kctl kafka-transactions --bootstrap-server localhost:9092 list",
			"kctl kafka-transactions --bootstrap-server localhost:9092 find-hanging --topic orders",
		},
		run: func(a *toolCall) error {
			a.setDefault("transactional-id", a.value("transactionalId"))
			return a.dispatch(subcommands{
				"list": listTransactions, "describe": describeTransaction, "describe-producers": describeProducers,
				"find-hanging": findHanging, "abort": abortTransaction, "forceTerminateTransaction": terminateTransaction,
			})
		},
	}
}

func listTransactions(ctx context.Context, a *toolCall, l *admin.Client) error {
	open, err := a.int("duration-filter", -1)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrListTransactionsRequest()
	req.DurationFilterMillis, req.TransactionalIDPattern = int64(open), output.NilIfEmpty(a.value("transactional-id-pattern"))
	rows := [][]any{{"TransactionalId", "Coordinator", "ProducerId", "TransactionState"}}
	for _, shard := range l.Kafka.RequestSharded(ctx, req) {
		if shard.Err != nil {
			return shard.Err
		}
		resp := shard.Resp.(*kmsg.ListTransactionsResponse)
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return err
		}
		for _, t := range resp.TransactionStates {
			rows = append(rows, []any{t.TransactionalID, shard.Meta.NodeID, t.ProducerID, t.TransactionState})
		}
	}
	a.printPadded(rows, "\t")
	return nil
}

func describeTransaction(ctx context.Context, a *toolCall, l *admin.Client) error {
	id := a.value("transactional-id")
	described, err := l.Admin.DescribeTransactions(ctx, id)
	t := described[id]
	if err := cmp.Or(err, t.Err); err != nil {
		return exit.Wrap(id, err)
	}
	var partitions []string
	t.Topics.Sorted().Each(func(topic string, p int32) { partitions = append(partitions, fmt.Sprintf("%s-%d", topic, p)) })
	open := int64(-1)
	if t.StartTimestamp >= 0 {
		open = max(a.s.Now().UnixMilli()-t.StartTimestamp, 0)
	}
	a.printPadded([][]any{{
		"CoordinatorId", "TransactionalId", "ProducerId", "ProducerEpoch", "TransactionState", "TransactionTimeoutMs",
		"CurrentTransactionStartTimeMs", "TransactionDurationMs", "TopicPartitions",
	}, {
		t.Coordinator, id, t.ProducerID, t.ProducerEpoch, t.State, t.TimeoutMillis,
		numberOrNone(t.StartTimestamp), numberOrNone(open), strings.Join(partitions, ","),
	}}, "\t")
	return nil
}

func numberOrNone(n int64) string {
	if n < 0 {
		return "None"
	}
	return fmt.Sprint(n)
}

// namedPartition reads --topic and --partition.
func (a *toolCall) namedPartition() (ops.TopicPartition, error) {
	p, err := requiredNumber[int32](a, "partition")
	return ops.TopicPartition{Topic: a.value("topic"), Partition: p}, err
}

func describeProducers(ctx context.Context, a *toolCall, l *admin.Client) error {
	at, err := a.namedPartition()
	if err != nil {
		return err
	}
	found, err := txnops.DescribeProducers(ctx, l.OpsClient(), []string{at.Topic}, []int{int(at.Partition)})
	if err != nil {
		return err
	}
	rows := [][]any{
		{"ProducerId", "ProducerEpoch", "LatestCoordinatorEpoch", "LastSequence", "LastTimestamp", "CurrentTransactionStartOffset"},
	}
	for _, p := range found {
		if a.has("broker-id") && a.value("broker-id") != fmt.Sprint(p.Leader) {
			return toolError("only the partition leader, broker %d, can describe the partition's producers", p.Leader)
		}
		rows = append(rows, []any{
			p.ProducerID, p.ProducerEpoch, p.CoordinatorEpoch, p.LastSequence, p.LastTimestamp, numberOrNone(p.CurrentTxnStartOffset),
		})
	}
	a.printPadded(rows, "\t")
	return nil
}

func findHanging(ctx context.Context, a *toolCall, l *admin.Client) error {
	broker, errBroker := a.int("broker-id", -1)
	partition, errPartition := a.int("partition", -1)
	minutes, errMinutes := a.int("max-transaction-timeout", 15)
	if err := cmp.Or(errBroker, errPartition, errMinutes); err != nil {
		return err
	}
	topics, err := l.Admin.ListTopicsWithInternal(ctx, a.values["topic"]...)
	var found []txnops.Producer
	if err == nil && len(topics) > 0 {
		found, err = txnops.FindHanging(ctx, l.OpsClient(), topics.Names())
	}
	if err != nil {
		return err
	}
	rows := [][]any{{"Topic", "Partition", "ProducerId", "ProducerEpoch", "CoordinatorEpoch", "StartOffset", "LastTimestamp", "Duration(min)"}}
	for _, p := range found {
		idle := int(a.s.Now().Sub(time.UnixMilli(p.LastTimestamp)).Minutes())
		if idle >= minutes && (broker < 0 || broker == int(p.Leader)) && (partition < 0 || partition == int(p.Partition)) {
			rows = append(rows, []any{
				p.Topic, p.Partition, p.ProducerID, p.ProducerEpoch, p.CoordinatorEpoch, p.CurrentTxnStartOffset, p.LastTimestamp, idle,
			})
		}
	}
	a.printPadded(rows, "\t")
	return nil
}

func abortTransaction(ctx context.Context, a *toolCall, l *admin.Client) error {
	at, err := a.namedPartition()
	if err != nil {
		return err
	}
	p, err := producerToAbort(ctx, a, l, at)
	if err != nil {
		return err
	}
	marker := kadm.TxnMarkers{ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, CoordinatorEpoch: max(p.CoordinatorEpoch, 0)}
	marker.Topics.Add(at.Topic, at.Partition)
	written, err := l.Admin.WriteTxnMarkers(ctx, marker)
	written.EachPartition(func(r kadm.TxnMarkersPartitionResponse) { err = cmp.Or(err, r.Err) })
	return err
}

// producerToAbort takes the producer from the command line, or finds the one whose transaction begins at --start-offset.
func producerToAbort(ctx context.Context, a *toolCall, l *admin.Client,
	at ops.TopicPartition,
) (p kadm.DescribedProducer, err error) {
	if a.has("producer-id") {
		var errEpoch, errCoordinator error
		p.ProducerID, err = requiredNumber[int64](a, "producer-id")
		p.ProducerEpoch, errEpoch = requiredNumber[int16](a, "producer-epoch")
		p.CoordinatorEpoch, errCoordinator = requiredNumber[int32](a, "coordinator-epoch")
		return p, cmp.Or(err, errEpoch, errCoordinator)
	}
	start, err := requiredNumber[int64](a, "start-offset")
	if err != nil {
		return p, err
	}
	found, err := txnops.DescribeProducers(ctx, l.OpsClient(), []string{at.Topic}, []int{int(at.Partition)})
	beginsThere := func(p txnops.Producer) bool { return p.HasOpenTxn() && p.CurrentTxnStartOffset == start }
	if i := slices.IndexFunc(found, beginsThere); i >= 0 {
		return found[i].DescribedProducer, nil
	}
	return p, cmp.Or(err,
		toolError("Could not find any open transactions starting at offset %d on partition %s-%d", start, at.Topic, at.Partition))
}

func terminateTransaction(ctx context.Context, a *toolCall, l *admin.Client) error {
	found, err := txnops.Describe(ctx, l.OpsClient(), []string{a.value("transactional-id")})
	if err != nil {
		return err
	}
	return txnops.FenceProducer(ctx, l.OpsClient(), found[0])
}
