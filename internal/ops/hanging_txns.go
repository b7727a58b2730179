package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// FindHangingTxns finds the hanging transactions in the topics' partitions. If it returns an error,
// it still returns the transactions that are certain to hang. Karst's leaders search their own
// partitions. Apache Kafka cannot, and no broker does so for a user who may not describe the
// cluster; in those cases the client searches with Kafka's standard requests.
func (c Client) FindHangingTxns(ctx context.Context, topics kadm.TopicDetails) ([]kctlmsg.OpenTxn, error) {
	first, err := c.searchHangingOnce(ctx, topics)
	if len(first) == 0 {
		return nil, err
	}
	if !timeutil.Sleep(ctx.Done(), health.LagGracePeriod) { // after startup, a coordinator rewrites lost markers
		return first, err
	}
	second, err := c.searchHangingOnce(ctx, topics)
	return health.StillHangingTxns(first, second), err
}

func (c Client) searchHangingOnce(ctx context.Context, topics kadm.TopicDetails) ([]kctlmsg.OpenTxn, error) {
	led := map[int32]kadm.TopicsSet{}
	var errs []error
	for _, t := range topics.Sorted() {
		if t.Err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", t.Topic, t.Err))
		}
		for _, p := range t.Partitions {
			addToLeader(led, p.Leader, t.Topic, p.Partition)
		}
	}
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(led)), func(id int32) bool { return id < 0 })
	reports, _ := queryEach(ctx, ids, func(ctx context.Context, id int32) (kctlmsg.DescribeLogsResponse, error) {
		return kctlmsg.DescribeLogs.Call(ctx, BestEffortRequestor(c.Kafka.Broker(int(id))), kctlmsg.EmptyRequest{})
	})
	found, err := c.findRemainingHanging(ctx, led, reports)
	found = slices.DeleteFunc(found, func(t kctlmsg.OpenTxn) bool { return !topics.Has(t.Topic) })
	return found, errors.Join(append(errs, err)...)
}

func addToLeader(led map[int32]kadm.TopicsSet, leader int32, topic string, partition int32) {
	set := led[leader]
	set.Add(topic, partition)
	led[leader] = set
}

// gatherHanging adds the hanging transactions to a snapshot. It skips the partitions without a
// responsive leader, because other findings report those.
func (c Client) gatherHanging(ctx context.Context, s *health.Snapshot) {
	led := map[int32]kadm.TopicsSet{}
	ids := slices.DeleteFunc(responsiveBrokers(s), func(id int32) bool {
		return slices.ContainsFunc(s.Logs, func(l kctlmsg.DescribeLogsResponse) bool { return l.Broker == id && l.TxnsSearched })
	})
	for _, t := range s.Topics {
		for _, p := range t.Partitions {
			if slices.Contains(ids, p.Leader) {
				addToLeader(led, p.Leader, t.Name, p.Index)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	var err error
	if s.Hanging, err = c.findRemainingHanging(ctx, led, s.Logs); err != nil {
		gap := DataGapFromError(health.InputHangingTxns, err)
		gap.Names = []health.Resource{{Type: acl.Topic}} // the error may mention any topic
		s.Gaps = append(s.Gaps, gap)
	}
}

// findRemainingHanging returns the hanging transactions that the leaders have found themselves, and
// searches the remaining partitions with Kafka's requests.
func (c Client) findRemainingHanging(ctx context.Context, led map[int32]kadm.TopicsSet,
	reports []kctlmsg.DescribeLogsResponse,
) (found []kctlmsg.OpenTxn, err error) {
	for _, r := range reports {
		if r.TxnsSearched {
			found = append(found, r.Hanging...)
			delete(led, r.Broker)
		}
	}
	var rest kadm.TopicsSet
	for _, set := range led {
		set.Each(func(topic string, partition int32) { rest.Add(topic, partition) })
	}
	if len(rest) > 0 {
		var more []kctlmsg.OpenTxn
		more, err = c.searchByRequests(ctx).Run(rest)
		found = append(found, more...)
	}
	slices.SortFunc(found, func(a, b kctlmsg.OpenTxn) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Start, b.Start))
	})
	return found, err
}

// HangingTxnSearch finds hanging transactions from outside the leaders (KIP-664). Its two sources
// are functions, so that a caller inside a broker can read the metadata in place of the
// coordinators.
type HangingTxnSearch struct {
	// Producers has the contract of Client.Producers.
	Producers func(kadm.TopicsSet) ([]kadm.DescribedProducer, error)
	// QueryCoordinators returns the transactions with their Coordinator field set.
	QueryCoordinators func([]kctlmsg.OpenTxn) ([]kctlmsg.OpenTxn, error)
}

func (c Client) searchByRequests(ctx context.Context) HangingTxnSearch {
	return HangingTxnSearch{
		Producers: func(set kadm.TopicsSet) ([]kadm.DescribedProducer, error) { return c.Producers(ctx, set) },
		QueryCoordinators: func(open []kctlmsg.OpenTxn) ([]kctlmsg.OpenTxn, error) {
			return open, queryCoordinators(ctx, kadm.NewClient(c.Kafka), open)
		},
	}
}

// Run returns the hanging transactions. It reads producers and coordinators in the order that
// health.IsHangingTxn requires.
func (s HangingTxnSearch) Run(partitions kadm.TopicsSet) ([]kctlmsg.OpenTxn, error) {
	open, incomplete := s.openTransactions(partitions)
	if len(open) == 0 {
		return nil, incomplete
	}
	open, err := s.QueryCoordinators(open)
	if err != nil {
		return nil, err
	}
	var again kadm.TopicsSet
	open = slices.DeleteFunc(open, func(t kctlmsg.OpenTxn) bool { return !health.IsHangingTxn(t) })
	for _, t := range open {
		again.Add(t.Topic, t.Partition)
	}
	if len(open) == 0 {
		return nil, incomplete
	}
	still, err := s.openTransactions(again)
	return health.StillHangingTxns(still, open), cmp.Or(incomplete, err)
}

func (s HangingTxnSearch) openTransactions(partitions kadm.TopicsSet) (open []kctlmsg.OpenTxn, err error) {
	producers, err := s.Producers(partitions)
	for _, p := range producers {
		if p.CurrentTxnStartOffset >= 0 {
			open = append(open, OpenTxnOf(p))
		}
	}
	return open, err
}

// OpenTxnOf returns the transaction that a producer has open in its partition.
func OpenTxnOf(p kadm.DescribedProducer) kctlmsg.OpenTxn {
	return kctlmsg.OpenTxn{
		Topic: p.Topic, Partition: p.Partition, ProducerID: p.ProducerID, Epoch: p.ProducerEpoch,
		Start: p.CurrentTxnStartOffset,
	}
}

// Producers returns the sorted producers of the partitions that could be described, and the first
// error among the other partitions.
func (c Client) Producers(ctx context.Context, partitions kadm.TopicsSet) ([]kadm.DescribedProducer, error) {
	if len(partitions) == 0 { // an empty set would ask for all topics
		return nil, nil
	}
	described, err := RequestPartitionsInChunks(ctx, kadm.NewClient(c.Kafka).DescribeProducers, partitions)
	for _, p := range described.SortedPartitions() {
		if err == nil && p.Err != nil {
			err = fmt.Errorf("cannot describe the producers of %s-%d: %w", p.Topic, p.Partition, p.Err)
		}
	}
	return described.SortedProducers(), err
}

// probeID is a transactional id that nobody uses. A user who may describe this id is assumed to
// have the permission for all ids.
const probeID = "kctl-find-hanging-probe"

// queryCoordinators sets the Coordinator of each open transaction.
func queryCoordinators(ctx context.Context, adm *kadm.Client, open []kctlmsg.OpenTxn) error {
	var producers []int64
	for _, t := range open {
		producers = append(producers, t.ProducerID)
	}
	producers = slices.Compact(slices.Sorted(slices.Values(producers)))
	listed, err := adm.ListTransactions(ctx, producers, nil)
	if err != nil {
		return fmt.Errorf("list transactions: %w", err)
	}
	ids := listed.TransactionalIDs()
	// Some producer's transactional id is unknown, or hidden by ACLs. If it is hidden, a live
	// transaction would seem to hang.
	if len(ids) < len(producers) {
		ids = append(ids, probeID)
	}
	described, err := RequestInChunks(ctx, adm.DescribeTransactions, ids)
	if err != nil {
		return fmt.Errorf("describe transactions: %w", err)
	}
	known := map[int64]kadm.DescribedTransaction{}
	for _, d := range described {
		if d.Err == nil {
			known[d.ProducerID] = d
		} else if !errors.Is(d.Err, kerr.TransactionalIDNotFound) {
			return fmt.Errorf("cannot describe one of the transactional ids: %w", d.Err)
		}
	}
	for i, t := range open {
		if d, ok := known[t.ProducerID]; ok {
			open[i].Coordinator = &kctlmsg.CoordinatorTxnState{
				State: d.State, Epoch: d.ProducerEpoch, Includes: d.Topics.Lookup(t.Topic, t.Partition), Version: -1,
			}
		}
	}
	return nil
}
