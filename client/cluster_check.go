package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	checkInterval = time.Second
	checkTimeout  = 5 * time.Second
)

// clusterChecker finds out why partitions are unavailable. It must be a hook of the client, because
// franz-go retries a request after a connection failure without returning the error.
type clusterChecker struct {
	lastFailure atomic.Pointer[connectionFailure]
}

type connectionFailure struct {
	err error
	at  time.Time
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (c *clusterChecker) OnBrokerConnect(b kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		c.record(b, err)
	}
}

// OnBrokerRead is franz-go's hook for responses. A listener that requires SASL closes the
// connection only at the first request.
func (c *clusterChecker) OnBrokerRead(b kgo.BrokerMetadata, _ int16, _ int, _, _ time.Duration, err error) {
	if isClosed(err) {
		c.record(b, err)
	}
}

func isClosed(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) }

func (c *clusterChecker) record(b kgo.BrokerMetadata, err error) {
	format := "cannot connect to %s: %w"
	if isClosed(err) {
		format = "%s closed the connection (%w); if the broker is running, check the client's TLS or SASL settings"
	}
	c.lastFailure.Store(&connectionFailure{fmt.Errorf(format, address(b.Host, b.Port), err), time.Now()})
}

func address(host string, port int32) string { return net.JoinHostPort(host, fmt.Sprint(port)) }

func (c *clusterChecker) connectionErrorSince(t time.Time) error {
	if f := c.lastFailure.Load(); f != nil && !f.at.Before(t) {
		return f.err
	}
	return nil
}

// clusterStatus is the result of a check.
type clusterStatus struct {
	err        error            // no broker is reachable
	topics     map[string]error // only the topics that have an error
	partitions map[topicPartition]partitionStatus
}

type partitionStatus struct {
	err              error // it does not exist, or has no reachable leader
	leader           int32
	inSync, replicas int
}

// check loads the metadata of topics, and contacts the leaders of their partitions. If chosen lists
// partitions for a topic, it checks only those. It ignores a stopped broker that leads none of them,
// as during a rolling restart.
func (c *clusterChecker) check(ctx context.Context, cl *kgo.Client, topics []string, chosen map[string][]int32) clusterStatus {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would request all topics
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return clusterStatus{err: fmt.Errorf("no broker is reachable: %w", cmp.Or(c.connectionErrorSince(start), err))}
	}
	status, leaders := statusFromMetadata(resp, chosen)
	errs := make([]error, len(resp.Brokers))
	var wg sync.WaitGroup // concurrently, so that one unresponsive leader does not use up the timeout
	for i, b := range resp.Brokers {
		if leaders[b.NodeID] {
			wg.Go(func() { _, errs[i] = cl.Broker(int(b.NodeID)).Request(ctx, kmsg.NewPtrApiVersionsRequest()) })
		}
	}
	wg.Wait()
	unreachable := map[int32]error{}
	for i, b := range resp.Brokers {
		if errs[i] != nil {
			unreachable[b.NodeID] = fmt.Errorf("partition leader %d at %s is unreachable: %w",
				b.NodeID, address(b.Host, b.Port), errs[i])
		}
	}
	for at, p := range status.partitions {
		p.err = cmp.Or(p.err, unreachable[p.leader])
		status.partitions[at] = p
	}
	return status
}

// statusFromMetadata returns the status of the checked partitions according to a Metadata response,
// and the set of their leaders.
func statusFromMetadata(resp *kmsg.MetadataResponse, chosen map[string][]int32) (_ clusterStatus, leaders map[int32]bool) {
	s := clusterStatus{topics: map[string]error{}, partitions: map[topicPartition]partitionStatus{}}
	leaders = map[int32]bool{}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		topic := *t.Topic
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			s.topics[topic] = err
			continue
		}
		for _, p := range chosen[topic] {
			if int(p) >= len(t.Partitions) {
				err := fmt.Errorf("%s-%d: %w", topic, p, kerr.UnknownTopicOrPartition)
				s.partitions[topicPartition{topic, p}] = partitionStatus{err: err}
			}
		}
		for _, p := range t.Partitions {
			if chosen[topic] != nil && !slices.Contains(chosen[topic], p.Partition) {
				continue
			}
			status := partitionStatus{leader: p.Leader, inSync: len(p.ISR), replicas: len(p.Replicas)}
			if p.Leader < 0 {
				status.err = fmt.Errorf("%s-%d: %w", topic, p.Partition, kerr.LeaderNotAvailable)
			}
			s.partitions[topicPartition{topic, p.Partition}], leaders[p.Leader] = status, true
		}
	}
	return s, leaders
}

// problem returns one of the errors that the check has found, or nil.
func (s clusterStatus) problem() error {
	for topic, err := range s.topics {
		return fmt.Errorf("topic %s: %w", topic, err)
	}
	for _, p := range s.partitions {
		if p.err != nil {
			return p.err
		}
	}
	return s.err
}
