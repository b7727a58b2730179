package client_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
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

// groupBeyondTheEnd starts a broker whose topic t has three records, and whose group g has committed offset 100.
func groupBeyondTheEnd(t *testing.T) (bootstrap []string) {
	t.Helper()
	b := karsttest.Start(t, karsttest.Topic("t", 1), noRebalanceDelay)
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if err := cl.ProduceSync(contextWithTimeout(t), numbers("t", 0, 3)...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	beyond := kadm.Offsets{}
	beyond.AddOffset("t", 0, 100, -1)
	if err := kadm.NewClient(cl).CommitAllOffsets(contextWithTimeout(t), "g", beyond); err != nil {
		t.Fatal(err)
	}
	return b.Bootstrap()
}

func TestConsumerBeyondTheEndOfTheLogSkipsNothing(t *testing.T) {
	for name, o := range map[string]client.ConsumerOptions{
		"committed offset": {Group: "g", Start: client.Latest()},
		"start offset":     {Start: client.Offset(100)},
		"start in Extra":   {Group: "g", Extra: []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd().Relative(2))}},
	} {
		t.Run(name, func(t *testing.T) {
			o.Bootstrap, o.Topics = groupBeyondTheEnd(t), []string{"t"}
			if got := poll(t, consumer(t, o), 3); !slices.Equal(got, texts(0, 3)) {
				t.Errorf("the consumer read %v", got)
			}
		})
	}
}

func TestFailOutOfRangeReturnsOffsetOutOfRange(t *testing.T) {
	for name, o := range map[string]client.ConsumerOptions{
		"option":          {FailOutOfRange: true},
		"committed start": {FailOutOfRange: true, Extra: []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtCommitted())}},
		"no reset":        {Extra: []kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())}},
	} {
		t.Run(name, func(t *testing.T) {
			o.Bootstrap, o.Topics, o.Group = groupBeyondTheEnd(t), []string{"t"}, "g"
			if got, err := consumer(t, o).Poll(contextWithTimeout(t), 0); len(got) > 0 || !errors.Is(err, kerr.OffsetOutOfRange) {
				t.Errorf("polled %d records and %v; want OFFSET_OUT_OF_RANGE", len(got), err)
			}
		})
	}
}

func TestAStartOffsetWithoutResetRequiresFailOutOfRange(t *testing.T) {
	o := client.ConsumerOptions{Bootstrap: groupBeyondTheEnd(t), Topics: []string{"t"}, Group: "g"}
	for _, start := range []kgo.Offset{kgo.NewOffset().AtCommitted(), kgo.NoResetOffset().AfterMilli(1)} {
		o.Extra = []kgo.Opt{kgo.ConsumeStartOffset(start)}
		if _, err := client.NewConsumer(o); err == nil || !strings.Contains(err.Error(), "FailOutOfRange") {
			t.Errorf("%v: %v", start, err)
		}
	}
	o.Extra = append(o.Extra, kgo.ConsumeResetOffset(kgo.NewOffset().At(0))) // the error's other advice
	if got := poll(t, consumer(t, o), 3); !slices.Equal(got, texts(0, 3)) {
		t.Errorf("the consumer read %v", got)
	}
}
