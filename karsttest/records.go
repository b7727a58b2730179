package karsttest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/client"
)

const (
	// recordTimeout is how long Produce and WaitForRecords may take before the test fails.
	recordTimeout = 30 * time.Second
	// metadataMinAge makes clients notice a new topic or leader quickly.
	metadataMinAge = 50 * time.Millisecond
)

// Produce writes records to a topic and waits until they are acknowledged. It fails t after an error
// or 30 seconds. A missing topic is created if auto.create.topics.enable allows it, as it does by
// default.
//
// Produce uses each record's Key, Value, Headers and Timestamp, and does not modify the record. A key
// selects the same partition as in Java's producer. kgo.StringRecord and kgo.KeyStringRecord build
// records from strings.
func (b *Broker) Produce(t testing.TB, topic string, records ...*kgo.Record) {
	t.Helper()
	produce(t, b.Bootstrap(), topic, records)
}

// Produce is [Broker.Produce] for a cluster.
func (c *Cluster) Produce(t testing.TB, topic string, records ...*kgo.Record) {
	t.Helper()
	produce(t, c.Bootstrap(), topic, records)
}

// WaitForRecords reads a topic from the beginning, and returns as soon as it has read n records. It
// fails t after an error or 30 seconds. The topic does not have to exist yet.
//
// The records of each partition are in order. Records of open and aborted transactions are not
// returned, and no consumer group is used.
func (b *Broker) WaitForRecords(t testing.TB, topic string, n int) []*kgo.Record {
	t.Helper()
	return waitForRecords(t, b.Bootstrap(), topic, n, recordTimeout)
}

// WaitForRecords is [Broker.WaitForRecords] for a cluster.
func (c *Cluster) WaitForRecords(t testing.TB, topic string, n int) []*kgo.Record {
	t.Helper()
	return waitForRecords(t, c.Bootstrap(), topic, n, recordTimeout)
}

// requireAddrs fails the test for an empty address, which franz-go would replace with port 9092.
func requireAddrs(t testing.TB, bootstrap []string) []string {
	t.Helper()
	if len(bootstrap) == 0 || slices.Contains(bootstrap, "") {
		t.Fatalf("karsttest: a broker has no PLAINTEXT listener to connect to")
	}
	return bootstrap
}

func produce(t testing.TB, bootstrap []string, topic string, records []*kgo.Record) {
	t.Helper()
	p, err := client.NewProducer(client.ProducerOptions{
		Bootstrap: requireAddrs(t, bootstrap), AutoCreateTopics: true, DeliveryTimeout: recordTimeout,
		Extra: []kgo.Opt{kgo.MetadataMinAge(metadataMinAge)},
	})
	if err != nil {
		t.Fatalf("karsttest: %v", err)
	}
	ctx := context.Background() // t.Context has ended when a cleanup function runs
	defer func() { _ = p.Close(ctx) }()
	copies := make([]*kgo.Record, len(records))
	for i, r := range records {
		copies[i] = &kgo.Record{Topic: topic, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp}
	}
	if err := p.Send(ctx, copies...); err != nil {
		t.Fatalf("karsttest: produce to %s: %v", topic, err)
	}
}

func waitForRecords(t testing.TB, bootstrap []string, topic string, n int, limit time.Duration) (records []*kgo.Record) {
	t.Helper()
	var problem error
	c, err := client.NewConsumer(client.ConsumerOptions{
		Bootstrap: requireAddrs(t, bootstrap), Topics: []string{topic},
		Report: func(err error) { problem = err }, Extra: []kgo.Opt{kgo.MetadataMinAge(metadataMinAge)},
	})
	if err != nil {
		t.Fatalf("karsttest: %v", err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	for len(records) < n {
		if ctx.Err() != nil {
			t.Fatalf("karsttest: read %d of %d records from %s in %s%s",
				len(records), n, topic, limit, describeWait(records, problem))
		}
		more, err := c.Poll(ctx, n-len(records))
		if err != nil {
			t.Fatalf("karsttest: read %s: %v", topic, err)
		}
		records = append(records, more...)
	}
	return records
}

// describeWait lists the last problem, which may be nil, and the last few records.
func describeWait(records []*kgo.Record, problem error) (lines string) {
	if problem != nil {
		lines = fmt.Sprintf("\nlast error: %v", problem)
	}
	for _, r := range records[max(0, len(records)-5):] {
		lines += fmt.Sprintf("\npartition %d, offset %d: key %.40q, value %.100q", r.Partition, r.Offset, r.Key, r.Value)
	}
	return lines
}
