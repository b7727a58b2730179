package client_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/client"
	"github.com/karstlog/karst/karsttest"
)

func TestSeekAndRewindWorkBeforeTheFirstPoll(t *testing.T) {
	b := karsttest.Start(t, noRebalanceDelay, karsttest.Topic("t", 1))
	if err := producer(t, client.ProducerOptions{Bootstrap: b.Bootstrap()}).Send(contextWithTimeout(t), numbers("t", 0, 10)...); err != nil {
		t.Fatal(err)
	}
	for name, o := range map[string]client.ConsumerOptions{
		"topics":     {Topics: []string{"t"}},
		"partitions": {Partitions: map[string][]int32{"t": {0}}},
		"group":      {Topics: []string{"t"}, Group: "g", Delivery: client.Manual},
	} {
		o.Bootstrap, o.MaxWait = b.Bootstrap(), 20*time.Millisecond
		for _, o.Start = range []client.Position{client.Earliest(), client.Latest()} {
			for _, rewind := range []bool{false, true} {
				c := consumer(t, o)
				if !rewind {
					c.Seek("t", 0, 7)
				} else if err := c.Rewind(contextWithTimeout(t), client.Offset(7)); err != nil {
					t.Fatal(err)
				}
				if got := poll(t, c, 3); !slices.Equal(got, texts(7, 10)) {
					t.Fatalf("%s from %v, rewind %t: %v", name, o.Start, rewind, got)
				}
				c.Close()
			}
		}
	}
}

func TestRewindToLatestStopsAtTheLastStableOffset(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	ctx := contextWithTimeout(t)
	tx, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...), kgo.TransactionalID("tx"))
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Close()
	for i, end := range []client.Position{client.Latest(), client.At(time.Now().Add(time.Hour))} {
		c := consumer(t, client.ConsumerOptions{Bootstrap: b.Bootstrap(), Topics: []string{"t"}})
		for _, step := range []func() error{
			tx.BeginTransaction,
			func() error { return tx.ProduceSync(ctx, numbers("t", 4*i, 4*i+2)...).FirstErr() },
			func() error { return c.Rewind(ctx, end) },
			func() error { return tx.ProduceSync(ctx, numbers("t", 4*i+2, 4*i+4)...).FirstErr() },
			func() error { return tx.EndTransaction(ctx, kgo.TryCommit) },
		} {
			if err := step(); err != nil {
				t.Fatal(err)
			}
		}
		if got := poll(t, c, 2); !slices.Equal(got, texts(4*i, 4*i+2)) {
			t.Errorf("after Rewind(%v): %v", end, got)
		}
	}
}

func TestConsumerSkipsAbortedRecordsByDefault(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	ctx := contextWithTimeout(t)
	tx, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...), kgo.TransactionalID("tx"))
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Close()
	for i, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		err := errors.Join(
			tx.BeginTransaction(), tx.ProduceSync(ctx, numbers("t", i, i+1)...).FirstErr(), tx.EndTransaction(ctx, end))
		if err != nil {
			t.Fatal(err)
		}
	}
	o := client.ConsumerOptions{Bootstrap: b.Bootstrap(), Topics: []string{"t"}}
	if got := poll(t, consumer(t, o), 1); !slices.Equal(got, texts(1, 2)) {
		t.Errorf("by default: %v", got)
	}
	o.Extra = []kgo.Opt{kgo.FetchIsolationLevel(kgo.ReadUncommitted())}
	if got := poll(t, consumer(t, o), 2); !slices.Equal(got, texts(0, 2)) {
		t.Errorf("with read_uncommitted: %v", got)
	}
}

func TestRunContinuesAfterRemovalFromTheGroup(t *testing.T) {
	for _, delivery := range []client.Delivery{client.AtLeastOnce, client.AtMostOnce} {
		b := karsttest.Start(t, noRebalanceDelay, karsttest.Topic("t", 1))
		p := producer(t, client.ProducerOptions{Bootstrap: b.Bootstrap()})
		ctx, cancel := context.WithCancel(contextWithTimeout(t))
		defer cancel()
		send := func(i int) error { return p.Send(ctx, numbers("t", i, i+1)...) }
		reports, last := 0, int64(-1)
		c := consumer(t, client.ConsumerOptions{
			Bootstrap: b.Bootstrap(), Topics: []string{"t"}, Group: "g", Member: "m", Delivery: delivery,
			Extra: []kgo.Opt{kgo.HeartbeatInterval(100 * time.Millisecond)},
			Report: func(error) {
				if reports++; reports == 1 && send(2) != nil {
					t.Error("send failed")
				}
			},
		})
		if err := send(0); err != nil {
			t.Fatal(err)
		}
		err := c.Run(ctx, func(_ context.Context, records []*client.Record) error {
			first := last < 0
			if last = records[len(records)-1].Offset; last == 2 {
				cancel()
			}
			if !first {
				return nil
			}
			left, err := kadm.NewClient(c.Client()).LeaveGroup(ctx, kadm.LeaveGroup("g").InstanceIDs("m"))
			if err != nil || left.Error() != nil {
				t.Fatal(err, left.Error())
			}
			return send(1)
		})
		if err != nil && !errors.Is(err, kerr.UnknownMemberID) || last != 2 {
			t.Errorf("delivery %d: ended at offset %d after %d reports: %v", delivery, last, reports, err)
		}
	}
}
