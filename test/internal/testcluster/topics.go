package testcluster

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// CreateTopic gives each partition a replica on up to three brokers, and waits until every broker
// knows the topic. Settings are "name=value" pairs.
func (c *Cluster) CreateTopic(topic string, partitions int32, pairs ...string) {
	c.T.Helper()
	configs := map[string]*string{}
	for name, value := range ParseSettings(pairs...) {
		configs[name] = &value
	}
	created, err := c.Admin.CreateTopic(c.Ctx(), partitions, int16(min(3, len(c.Brokers))), configs, topic)
	if err != nil {
		c.T.Fatalf("create %s: %v: %s", topic, err, created.ErrMessage)
	}
	c.AwaitLatestMetadata()
}

// AlterConfigs sets each "name=value" and deletes each "name", for a topic, or for all brokers if topic is
// empty. It waits until every broker knows the change.
func (c *Cluster) AlterConfigs(topic string, pairs ...string) {
	c.T.Helper()
	c.Must(c.TryAlterConfigs(topic, pairs...))
}

// TryAlterConfigs is AlterConfigs for a change that may be rejected.
func (c *Cluster) TryAlterConfigs(topic string, pairs ...string) (err error) {
	c.T.Helper()
	var changes []kadm.AlterConfig
	for _, pair := range pairs {
		name, value, set := strings.Cut(pair, "=")
		change := kadm.AlterConfig{Name: name, Value: &value}
		if !set {
			change.Op = kadm.DeleteConfig
		}
		changes = append(changes, change)
	}
	var responses kadm.AlterConfigsResponses
	if topic == "" {
		responses, err = c.Admin.AlterBrokerConfigs(c.Ctx(), changes)
	} else {
		responses, err = c.Admin.AlterTopicConfigs(c.Ctx(), changes, topic)
	}
	if err != nil {
		return err
	}
	if a := responses[0]; a.Err != nil {
		return fmt.Errorf("set %v: %w: %s", pairs, a.Err, a.ErrMessage)
	}
	c.AwaitLatestMetadata()
	return nil
}

// Produce writes one batch for each value, which is also the key.
func (c *Cluster) Produce(topic string, partition int32, values ...string) {
	c.T.Helper()
	for _, v := range values {
		r := &kgo.Record{Topic: topic, Partition: partition, Key: []byte(v), Value: []byte(v)}
		c.Must(c.Client.ProduceSync(c.Ctx(), r).FirstErr())
	}
}

// Records returns the first n committed records of a partition.
func (c *Cluster) Records(topic string, partition int32, n int) (got []*kgo.Record) {
	c.T.Helper()
	from := map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}
	client := c.NewClient(kgo.ConsumePartitions(from), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	for ctx := c.Ctx(); len(got) < n; {
		got = append(got, client.PollRecords(ctx, n-len(got)).Records()...)
		if ctx.Err() != nil {
			c.T.Fatalf("%s-%d has %d records, want %d", topic, partition, len(got), n)
		}
	}
	return got
}

// Read is Records with each record as "offset:value".
func (c *Cluster) Read(topic string, partition int32, n int) (got []string) {
	c.T.Helper()
	for _, r := range c.Records(topic, partition, n) {
		got = append(got, fmt.Sprintf("%d:%s", r.Offset, r.Value))
	}
	return got
}
