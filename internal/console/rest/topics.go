package rest

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
)

func (c *call) listTopics() error {
	names, err := c.topicNames()
	if err != nil {
		return err
	}
	return c.replyJSON(map[string][]string{"topics": names})
}

// topicNames lists the topics that the user may describe, without the internal ones.
func (c *call) topicNames() ([]string, error) {
	resp, err := c.fetchMetadata(nil)
	if err != nil {
		return nil, err
	}
	c.s.o.Audit.LogUnlessRecent(c.accessEvent(acl.Describe, acl.Topic, ""))
	names := []string{}
	for _, t := range resp.Topics {
		if t.Topic != nil && !t.IsInternal {
			names = append(names, *t.Topic)
		}
	}
	slices.Sort(names)
	return names, nil
}

func (c *call) fetchMetadata(topics []kmsg.MetadataRequestTopic) (resp *kmsg.MetadataResponse, err error) {
	if err := c.checkQuota(anyRequest); err != nil {
		return nil, err
	}
	err = c.retry(func() (err error) {
		resp, err = callBroker[*kmsg.MetadataResponse](c, c.s.o.ID, &kmsg.MetadataRequest{Version: 12, Topics: topics})
		return err
	})
	return resp, err
}

func (c *call) describeTopic() error {
	t, err := c.topic(c.r.PathValue("topic"), acl.Describe)
	if err != nil {
		return err
	}
	committed, err := c.wantsReadCommitted()
	if err != nil {
		return err
	}
	if err := c.checkQuota(anyRequest); err != nil {
		return err
	}
	logs, err := c.logsOf(t, partitionsOf(t), committed)
	if err != nil {
		return err
	}
	type partition struct {
		Partition int32 `json:"partition"`
		Start     int64 `json:"start"`
		End       int64 `json:"end"`
	}
	resp := struct {
		Topic      string      `json:"topic"`
		ID         string      `json:"id"`
		Partitions []partition `json:"partitions"`
	}{Topic: t.Name, ID: t.ID.String()}
	for _, g := range logs {
		resp.Partitions = append(resp.Partitions, partition{g.Partition, g.Start, g.End})
	}
	return c.replyJSON(resp)
}

func (c *call) wantsReadCommitted() (bool, error) {
	switch level := c.query.Get("isolation"); level {
	case "", "read_committed":
		return true, nil
	case "read_uncommitted":
		return false, nil
	default:
		return false, invalid("isolation must be read_committed or read_uncommitted, not %q", level)
	}
}

func partitionsOf(t *metadata.Topic) []int32 {
	all := make([]int32, len(t.Partitions))
	for i := range all {
		all[i] = int32(i)
	}
	return all
}

// logsOf returns the start and end offsets of partitions. It retries while their leaders change.
func (c *call) logsOf(t *metadata.Topic, partitions []int32, committed bool) (logs []ops.LogRange, err error) {
	var starts, ends map[int32]int64
	err = c.retry(func() (err error) {
		if starts, err = c.listOffsets(t, partitions, logread.EarliestTimestamp, committed); err == nil {
			ends, err = c.listOffsets(t, partitions, logread.LatestTimestamp, committed)
		}
		return err
	})
	for _, p := range partitions {
		logs = append(logs, ops.LogRange{
			Topic: t.Name, Partition: p, Start: starts[p], End: ends[p],
		})
	}
	return logs, err
}

// listOffsets sends one ListOffsets request to each leader. If it returns an error, some partitions
// are missing from the result.
func (c *call) listOffsets(t *metadata.Topic, partitions []int32, timestamp int64, committed bool,
) (map[int32]int64, error) {
	t, err := c.currentTopic(t)
	if err != nil {
		return nil, err
	}
	var logs []ops.LogRange
	for _, p := range partitions {
		logs = append(logs, logread.PartitionFromImage(t, p))
	}
	send := func(_ context.Context, leader int32, req kmsg.Request) (kmsg.Response, error) {
		return callBroker[kmsg.Response](c, metadata.BrokerID(leader), req)
	}
	offsets, err := logread.Reader{Send: send, Committed: committed, CheckEpoch: true}.ListOffsets(c.ctx, logs, timestamp)
	failed, ok := errors.AsType[*logread.PartitionError](err)
	// The partition exists, so a broker that does not know it has old metadata.
	if ok && (errors.Is(err, kerr.LeaderNotAvailable) || errors.Is(err, kerr.UnknownTopicOrPartition)) {
		return offsets, noLeader(failed.Partition)
	}
	return offsets, errors.Unwrap(err)
}

// partitionError turns the error code of an existing partition into an error. A broker that does
// not know the partition has old metadata, so that counts as a missing leader.
func partitionError(partition int32, code int16, message *string) error {
	if code == kerr.UnknownTopicOrPartition.Code {
		return noLeader(partition)
	}
	return operr.FromCode(code, message)
}
