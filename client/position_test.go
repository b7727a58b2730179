package client_test

import (
	"context"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/client"
	"github.com/karstlog/karst/karsttest"
)

// AtMostOnce holds polled records back when their commit fails.
func TestSeekKeepsTheHeldRecordsOfOtherPartitions(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 2))
	c, err := client.NewConsumer(client.ConsumerOptions{Bootstrap: b.Bootstrap(), Topics: []string{"t"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	other := &client.Record{Topic: "t", Partition: 1}
	c.Hold(&client.Record{Topic: "t", Partition: 0}, other)
	c.Seek("t", 0, 0)
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Poll must not wait for more
	if got, err := c.Poll(ctx, 0); err != nil || len(got) != 1 || got[0] != other {
		t.Errorf("polled %v, %v; want the record of partition 1", got, err)
	}
}

func TestHeldRecordsOfARevokedPartitionAreNotDelivered(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1), karsttest.Topic("revoked", 1))
	c, err := client.NewConsumer(client.ConsumerOptions{Bootstrap: b.Bootstrap(), Topics: []string{"t"}, Group: "g", Delivery: client.AtMostOnce})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.Hold(&client.Record{Topic: "revoked"})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got, err := c.Poll(ctx, 0); err != nil || len(got) != 0 {
		t.Errorf("polled %v, %v; want no record and no attempt to commit one", got, err)
	}
}

func TestConsumerBeyondTheEndOfTheLogSkipsNothing(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1), atOnce)
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if err := cl.ProduceSync(limited(t), numbers("t", 0, 3)...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	beyond := kadm.Offsets{}
	beyond.AddOffset("t", 0, 100, -1)
	if err := kadm.NewClient(cl).CommitAllOffsets(limited(t), "g", beyond); err != nil {
		t.Fatal(err)
	}
	for _, o := range []client.ConsumerOptions{{Group: "g", Start: client.Latest()}, {Start: client.Offset(100)}} {
		o.Bootstrap, o.Topics = b.Bootstrap(), []string{"t"}
		if got := poll(t, consumer(t, o), 3); !slices.Equal(got, texts(0, 3)) {
			t.Errorf("the consumer with group %q read %v", o.Group, got)
		}
	}
}
