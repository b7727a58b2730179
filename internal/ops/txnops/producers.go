package txnops

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Producer is a producer for which the leader of a partition holds state.
type Producer struct {
	kadm.DescribedProducer
	TxnID   string
	Hanging kctlmsg.OpenTxn // set by FindHanging
}

func (p *Producer) HasOpenTxn() bool { return p.CurrentTxnStartOffset >= 0 }

func (p Producer) TxnStartOffset() *int64 {
	if !p.HasOpenTxn() {
		return nil
	}
	return &p.CurrentTxnStartOffset
}

// DescribeProducers lists the producers of topics, sorted. If partitions is empty, it covers all
// partitions.
func DescribeProducers(ctx context.Context, c ops.Client, topics []string, partitions []int) ([]Producer, error) {
	found, err := ops.RequestInChunks(ctx, c.Admin.ListTopicsWithInternal, topics)
	if err != nil {
		return nil, err
	}
	set := kadm.TopicsSet{}
	for _, t := range found.Sorted() {
		if t.Err != nil {
			return nil, operr.Wrap(t.Topic, t.Err)
		}
		for _, p := range t.Partitions.Numbers() {
			if len(partitions) == 0 || slices.Contains(partitions, int(p)) {
				set.Add(t.Topic, p)
			}
		}
	}
	if len(set) == 0 {
		return nil, operr.Wrap(topics[0], kerr.UnknownTopicOrPartition)
	}
	described, err := ops.RequestPartitionsInChunks(ctx, c.Admin.DescribeProducers, set)
	owners, ownersErr := producerOwners(ctx, c)
	errs := []error{err, ownersErr}
	var out []Producer
	described.EachPartition(func(p kadm.DescribedProducersPartition) {
		errs = append(errs, operr.Wrap(ops.TopicPartition{Topic: p.Topic, Partition: p.Partition}.String(), p.Err))
		p.ActiveProducers.Each(func(d kadm.DescribedProducer) {
			out = append(out, Producer{DescribedProducer: d, TxnID: owners[d.ProducerID]})
		})
	})
	slices.SortFunc(out, func(a, b Producer) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.ProducerID, b.ProducerID))
	})
	return out, operr.Join(errs...)
}

// producerOwners finds the transactional ids of producer ids. If one were missing, its open transaction would seem to hang.
func producerOwners(ctx context.Context, c ops.Client) (map[int64]string, error) {
	out := map[int64]string{}
	listed, err := List(ctx, c, nil)
	listed.Each(func(t kadm.ListedTransaction) { out[t.ProducerID] = t.TxnID })
	return out, operr.Wrap("list transactions", err)
}

// FindHanging finds the producers whose open transaction no coordinator will end.
func FindHanging(ctx context.Context, c ops.Client, topics []string) ([]Producer, error) {
	details, err := ops.RequestInChunks(ctx, c.Admin.ListTopicsWithInternal, topics)
	if err != nil {
		return nil, err
	}
	hanging, err := c.FindHangingTxns(ctx, details)
	described := map[string][]Producer{}
	var out []Producer
	for _, t := range hanging {
		// Describing the producers only fills in more columns and needs more permissions, so the
		// transaction is reported even if that fails.
		if _, ok := described[t.Topic]; !ok {
			described[t.Topic], _ = DescribeProducers(ctx, c, []string{t.Topic}, nil)
		}
		p := Producer{
			Leader: details[t.Topic].Partitions[t.Partition].Leader, Topic: t.Topic, Partition: t.Partition,
			ProducerID: t.ProducerID, ProducerEpoch: t.Epoch, CurrentTxnStartOffset: t.Start,
			LastSequence: -1, LastTimestamp: -1, CoordinatorEpoch: -1,
		}
		for _, d := range described[t.Topic] {
			if d.Partition == t.Partition && d.CurrentTxnStartOffset == t.Start {
				p = d
			}
		}
		p.Hanging = t
		out = append(out, p)
	}
	return out, err
}
