package process

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// This file reads all that a site holds, with franz-go and Kafka's APIs only. It sends the fetches
// itself, because a consumer cannot detect the end of a log whose last batches are empty, or belong
// to an open transaction.

type siteContent struct {
	topics map[string]topicContent
	facts  map[fact]string
}

type topicContent struct {
	settings map[string]string
	own      []string // the names of those that are set on the topic
	logs     [modelPartitions]logContent
}

type logContent struct {
	start, stable, end int64
	records            []modelRecord // what read_committed gives
}

// contentReader reads the topics, groups, users and client ids whose names have a prefix.
type contentReader struct {
	cl     *kgo.Client
	admin  *kadm.Client
	prefix string
	siteContent
}

func readSiteContent(s e2ekit.ClusterDriver, prefix string) (siteContent, error) {
	cl := s.Client()
	defer cl.Close()
	r := contentReader{cl, kadm.NewClient(cl), prefix, siteContent{map[string]topicContent{}, map[fact]string{}}}
	ctx := e2ekit.Within(s.T)
	return r.siteContent, errors.Join(r.readTopics(ctx), r.readOffsets(ctx), r.readPermissions(ctx), r.readQuotas(ctx))
}

func (r contentReader) readTopics(ctx context.Context) error {
	all, err := r.admin.ListTopics(ctx)
	if err != nil {
		return fmt.Errorf("list the topics: %w", err)
	}
	for name, topic := range all {
		if !strings.HasPrefix(name, r.prefix) {
			continue
		}
		if r.topics[name], err = r.readTopic(ctx, topic); err != nil {
			return fmt.Errorf("read the topic %s: %w", name, err)
		}
	}
	return nil
}

func (r contentReader) readTopic(ctx context.Context, topic kadm.TopicDetail) (topicContent, error) {
	t := topicContent{settings: map[string]string{}}
	if topic.Err != nil || len(topic.Partitions) != modelPartitions {
		return t, errors.Join(topic.Err, fmt.Errorf("it has %d partitions", len(topic.Partitions)))
	}
	configs, err := r.admin.DescribeTopicConfigs(ctx, topic.Topic)
	if err != nil {
		return t, err
	}
	for _, c := range configs[0].Configs {
		t.settings[c.Key] = c.MaybeValue()
		if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
			t.own = append(t.own, c.Key)
		}
	}
	starts, err := r.admin.ListStartOffsets(ctx, topic.Topic)
	if err := errors.Join(err, configs[0].Err, starts.Error()); err != nil {
		return t, err
	}
	for p := range int32(modelPartitions) {
		start, _ := starts.Lookup(topic.Topic, p) // without it, the fetch from 0 fails or is right
		if t.logs[p], err = r.readLog(ctx, topic, p, start.Offset); err != nil {
			return t, fmt.Errorf("partition %d: %w", p, err)
		}
	}
	return t, nil
}

func (r contentReader) readLog(ctx context.Context, topic kadm.TopicDetail, p int32, start int64) (logContent, error) {
	l := logContent{start: start}
	for from := start; ; {
		partition := kmsg.NewFetchRequestTopicPartition()
		partition.Partition, partition.FetchOffset, partition.PartitionMaxBytes = p, from, 1<<20
		req := kmsg.NewPtrFetchRequest()
		req.IsolationLevel, req.Topics = 1, []kmsg.FetchRequestTopic{{
			Topic: topic.Topic, TopicID: topic.ID, Partitions: []kmsg.FetchRequestTopicPartition{partition},
		}}
		resp, err := req.RequestWith(ctx, r.cl.Broker(int(topic.Partitions[p].Leader)))
		if err != nil {
			return l, err
		}
		if len(resp.Topics) != 1 {
			return l, fmt.Errorf("the answer to a fetch has %d topics and the error %d", len(resp.Topics), resp.ErrorCode)
		}
		fetched, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
			Offset: from, IsolationLevel: kgo.ReadCommitted(), Topic: topic.Topic, Partition: p,
		}, &resp.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
		if fetched.Err != nil {
			return l, fmt.Errorf("fetch from offset %d: %w", from, fetched.Err)
		}
		for _, record := range fetched.Records {
			l.records = append(l.records, modelRecord{
				offset: record.Offset, key: string(record.Key), value: string(record.Value), epoch: record.LeaderEpoch,
			})
		}
		l.stable, l.end = fetched.LastStableOffset, fetched.HighWatermark
		if next >= l.stable {
			return l, nil
		}
		if next <= from {
			return l, fmt.Errorf("a consumer is stuck at offset %d, below the last stable offset %d", from, l.stable)
		}
		from = next
	}
}

func (r contentReader) note(f fact, value string) {
	if strings.HasPrefix(f.owner, r.prefix) {
		r.facts[f] = value
	}
}

func offsetText(o kadm.Offset) string { return fmt.Sprintf("%d from %s", o.At, o.Metadata) }

func (r contentReader) readOffsets(ctx context.Context) error {
	groups, err := r.admin.ListGroups(ctx)
	if err != nil {
		return fmt.Errorf("list the groups: %w", err)
	}
	for group := range groups {
		offsets, err := groupoffsets.Fetch(ctx, r.admin, group)
		if err := errors.Join(err, offsets.Error()); err != nil {
			return fmt.Errorf("fetch the offsets of %s: %w", group, err)
		}
		offsets.Each(func(o kadm.OffsetResponse) {
			r.note(fact{factOffset, group, o.Topic, o.Partition}, offsetText(o.Offset))
		})
	}
	return nil
}

const permissionText = "ALLOW READ"

func (r contentReader) readPermissions(ctx context.Context) error {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, r.cl)
	if err != nil {
		return fmt.Errorf("list the ACLs: %w", err)
	}
	for _, resource := range resp.Resources {
		kind := factTopicPermission
		if resource.ResourceType == kmsg.ACLResourceTypeGroup {
			kind = factGroupPermission
		}
		for _, a := range resource.ACLs {
			r.note(fact{kind: kind, owner: strings.TrimPrefix(a.Principal, "User:"), resource: resource.ResourceName},
				fmt.Sprint(a.PermissionType, " ", a.Operation))
		}
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (r contentReader) readQuotas(ctx context.Context) error {
	quotas, err := r.admin.DescribeClientQuotas(ctx, false, nil)
	if err != nil {
		return fmt.Errorf("list the quotas: %w", err)
	}
	for _, q := range quotas {
		r.note(fact{kind: factQuota, owner: *q.Entity[0].Name}, fmt.Sprintf("%.0f", q.Values[0].Value))
	}
	return nil
}
