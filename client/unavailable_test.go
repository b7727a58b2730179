package client_test

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/client"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// failingDialer makes all connections to the given addresses fail, until the returned function is
// called.
func failingDialer(addrs ...string) (_ kgo.Opt, end func()) {
	failingCtx, end := context.WithCancel(context.Background())
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if slices.Contains(addrs, addr) && failingCtx.Err() == nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}), end
}

func TestRunReportsAnOutageAndKeepsRetrying(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, karsttest.Topic("t", 1), karsttest.Topic("narrow", 1))
	cluster := karsttest.StartCluster(t, 2, karsttest.Topic("t", 2))
	b.Produce(t, "t", kgo.StringRecord("v"))
	p := producer(t, client.ProducerOptions{Bootstrap: cluster.Bootstrap(), Partitioner: client.Explicit()})
	admin := kadm.NewClient(consumer(t, client.ConsumerOptions{Bootstrap: b.Bootstrap(), Topics: []string{"t"}}).Client())

	var wg sync.WaitGroup // not parallel subtests, of which only a few would wait at a time
	expect := func(text string, cause error, o client.ConsumerOptions, fix func()) {
		fixed := false
		o.Report = func(err error) {
			if !fixed && strings.Contains(err.Error(), text) && errors.Is(err, cause) {
				fixed = true
				fix()
			}
			t.Log(err)
		}
		o.Extra = append(o.Extra, kgo.MetadataMinAge(100*time.Millisecond))
		c := consumer(t, o)
		wg.Go(func() {
			err := c.Run(contextWithTimeout(t), func(context.Context, []*client.Record) error { return errHandler })
			if !fixed || !errors.Is(err, errHandler) {
				t.Errorf("%s, group %q: reported: %v; Run returned %v", text, o.Group, fixed, err)
			}
		})
	}
	send := func(p *client.Producer, topic string, partitions ...int32) {
		for _, partition := range partitions {
			if err := p.Send(contextWithTimeout(t), &client.Record{Topic: topic, Partition: partition}); err != nil {
				t.Error(err)
			}
		}
	}
	creating := client.ProducerOptions{Bootstrap: b.Bootstrap(), AutoCreateTopics: true, Partitioner: client.Explicit()}
	for _, group := range []string{"", "g"} {
		dialer, end := failingDialer(b.Bootstrap()...)
		o := client.ConsumerOptions{Bootstrap: b.Bootstrap(), Topics: []string{"t"}, Group: group, Extra: []kgo.Opt{dialer}}
		expect("no broker is reachable", syscall.ECONNREFUSED, o, end)

		topic := "missing" + group
		o = client.ConsumerOptions{Bootstrap: b.Bootstrap(), Topics: []string{topic}, Group: group + group}
		expect("topic "+topic, kerr.UnknownTopicOrPartition, o, func() { send(producer(t, creating), topic, 0) })
	}
	o := client.ConsumerOptions{Bootstrap: b.Bootstrap(), Partitions: map[string][]int32{"narrow": {1}}}
	expect("narrow-1", kerr.UnknownTopicOrPartition, o, func() {
		if _, err := admin.CreatePartitions(contextWithTimeout(t), 1, "narrow"); err != nil {
			t.Error(err)
		}
		send(producer(t, creating), "narrow", 1)
	})
	dialer, end := failingDialer(cluster.Broker(2).Bootstrap()...)
	o = client.ConsumerOptions{Bootstrap: cluster.Bootstrap(), Topics: []string{"t"}, Extra: []kgo.Opt{dialer}}
	expect("partition leader 2 at "+cluster.Broker(2).Bootstrap()[0], syscall.ECONNREFUSED, o, func() {
		end()
		send(p, "t", 0, 1)
	})
	wg.Wait()
}

func TestARollingRestartIsNotReported(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	cluster := karsttest.StartCluster(t, 3, karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 6))
	reading := consumer(t, client.ConsumerOptions{
		Bootstrap: cluster.Bootstrap(), Topics: []string{"t"}, Group: "g",
		Report: func(err error) {
			if _, rejoined := errors.AsType[*kgo.ErrGroupSession](err); !rejoined { // the coordinator moves too
				t.Errorf("reported: %v", err)
			}
		},
	})
	cluster.Produce(t, "t", kgo.StringRecord("before"))
	poll(t, reading, 1)
	for id := 1; id <= 3; id++ {
		cluster.Broker(id).Stop()
		// The consumer of a missing topic shows when an outage that began now would have been reported.
		down, reported := context.WithCancel(contextWithTimeout(t))
		control := consumer(t, client.ConsumerOptions{
			Bootstrap: cluster.Bootstrap(), Topics: []string{"missing"}, Report: func(error) { reported() },
		})
		var wg sync.WaitGroup
		wg.Go(func() { _, _ = control.Poll(down, 0) })
		if records, err := reading.Poll(down, 0); len(records) > 0 || err != nil {
			t.Errorf("broker %d is down: %d records, %v", id, len(records), err)
		}
		wg.Wait()
		cluster.Broker(id).Restart()
		testkit.Await(t, func() error {
			topics, err := kadm.NewClient(reading.Client()).ListTopics(contextWithTimeout(t), "t")
			for _, p := range topics["t"].Partitions {
				if len(p.ISR) < 3 {
					return errors.New("a replica is out of sync")
				}
			}
			return err
		})
		cluster.Produce(t, "t", kgo.StringRecord("after"))
		poll(t, reading, 1)
	}
}

func TestSendReportsTheCauseOfATimeout(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, karsttest.Setting("auto.create.topics.enable", "false"))
	cluster := karsttest.StartCluster(t, 3, karsttest.Topic("t", 1, "min.insync.replicas=3"))
	cluster.Broker(3).Stop()
	dialer, _ := failingDialer(b.Bootstrap()...)
	ownLogger := kgo.WithLogger(kgo.BasicLogger(io.Discard, kgo.LogLevelNone, nil))
	for want, o := range map[string]client.ProducerOptions{
		"connection refused":         {Bootstrap: b.Bootstrap(), Extra: []kgo.Opt{dialer}},
		"cannot connect to ":         {Bootstrap: b.Bootstrap(), Extra: []kgo.Opt{dialer}},
		"UNKNOWN_TOPIC_OR_PARTITION": {Bootstrap: b.Bootstrap(), Extra: []kgo.Opt{kgo.UnknownTopicRetries(-1)}},
		"NOT_ENOUGH_REPLICAS":        {Bootstrap: cluster.Bootstrap()},
	} {
		o.DeliveryTimeout, o.Extra = 200*time.Millisecond, append(o.Extra, kgo.MetadataMinAge(50*time.Millisecond), ownLogger)
		p, async := producer(t, o), make(chan error, 1)
		explained := func(err error) error {
			if errors.Is(err, context.DeadlineExceeded) && strings.Contains(err.Error(), want) {
				return nil
			}
			return errors.Join(errors.New("want a timeout with "+want), err)
		}
		// On a busy machine, the first records can time out before any attempt has failed.
		testkit.Await(t, func() error { return explained(p.Send(contextWithTimeout(t), &client.Record{Topic: "t"})) })
		testkit.Await(t, func() error {
			p.SendAsync(contextWithTimeout(t), &client.Record{Topic: "t"}, func(_ *client.Record, err error) { async <- err })
			return explained(<-async)
		})
	}
}
