package client_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/client"
	"github.com/karstlog/karst/karsttest"
)

var errHandler = errors.New("the handler failed")

func TestRunRedeliversAfterTheHandlerFailed(t *testing.T) {
	for _, group := range []string{"", "g"} {
		b := karsttest.Start(t, noRebalanceDelay, karsttest.Topic("t", 1))
		servers := []string{b.Broker().Addr()}
		p := producer(t, client.ProducerOptions{Bootstrap: servers})
		c := consumer(t, client.ConsumerOptions{Bootstrap: servers, Topics: []string{"t"}, Group: group})
		for i := range 2 {
			if err := p.Send(contextWithTimeout(t), numbers("t", 3*i, 3*i+3)...); err != nil {
				t.Fatal(err)
			}
			first := int64(-1)
			err := c.Run(contextWithTimeout(t), func(_ context.Context, records []*client.Record) error {
				first = records[0].Offset
				return errHandler
			})
			if !errors.Is(err, errHandler) || first != 0 {
				t.Errorf("group %q: run %d began at offset %d, want 0: %v", group, i, first, err)
			}
		}
	}
}

func TestRunHandlesRecordsThatComeWithAnError(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1), karsttest.Topic("empty", 1))
	servers := []string{b.Broker().Addr()}
	p := producer(t, client.ProducerOptions{Bootstrap: servers})
	if err := p.Send(contextWithTimeout(t), numbers("t", 0, 2)...); err != nil {
		t.Fatal(err)
	}
	c := consumer(t, client.ConsumerOptions{
		Bootstrap: servers, Partitions: map[string][]int32{"t": {0}, "empty": {0}},
		Extra: []kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())}, Start: client.Offset(1), // out of range in the empty topic
	})
	ctx := contextWithTimeout(t)
	next := int64(1)
	for i := 1; next < 10; i++ {
		if err := p.Send(ctx, numbers("t", 2*i, 2*i+2)...); err != nil {
			t.Fatal(err)
		}
		err := c.Run(ctx, func(_ context.Context, records []*client.Record) error {
			for _, r := range records {
				if r.Offset != next {
					t.Fatalf("handled offset %d, want %d", r.Offset, next)
				}
				next++
			}
			return nil
		})
		if !errors.Is(err, kerr.OffsetOutOfRange) {
			t.Fatalf("at offset %d Run returned %v", next, err)
		}
	}
}

// A port that Docker publishes accepts connections and closes them until the broker listens.
func TestRunWaitsWhileAProxyClosesConnections(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	if err := producer(t, client.ProducerOptions{Bootstrap: b.Bootstrap()}).Send(contextWithTimeout(t), numbers("t", 0, 1)...); err != nil {
		t.Fatal(err)
	}
	var reported atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if reported.Load() {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			_, _ = far.Read(make([]byte, 1024)) // the first request
		}()
		return near, nil
	}
	c := consumer(t, client.ConsumerOptions{
		Bootstrap: b.Bootstrap(), Topics: []string{"t"}, Report: func(error) { reported.Store(true) },
		Extra: []kgo.Opt{kgo.Dialer(dial), kgo.MetadataMinAge(10 * time.Millisecond)},
	})
	err := c.Run(contextWithTimeout(t), func(context.Context, []*client.Record) error { return errHandler })
	if !errors.Is(err, errHandler) {
		t.Errorf("Run ended before it had handled the record: %v", err)
	}
}
