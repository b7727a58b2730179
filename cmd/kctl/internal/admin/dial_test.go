package admin

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

// unresponsivePort opens a port that accepts connections but never responds, like that of a
// suspended process. It counts the connections.
func unresponsivePort(t *testing.T) (addr string, taken *atomic.Int32) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	taken = new(atomic.Int32)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			taken.Add(1)
			t.Cleanup(func() { _ = c.Close() })
		}
	}()
	return l.Addr().String(), taken
}

// The dial must fail, so that the client tries another broker instead of waiting for a response.
func TestUnresponsiveBrokerCausesDialError(t *testing.T) {
	silent, taken := unresponsivePort(t)
	d := newDialer(time.Minute, nil)
	d.timeout = 50 * time.Millisecond
	for range 3 {
		c, err := d.dial(context.Background(), "tcp", silent)
		if op := (*net.OpError)(nil); !errors.As(err, &op) || op.Op != "dial" || op.Timeout() || !errors.Is(err, errUnresponsive) {
			t.Fatalf("%v, %v", c, err)
		}
	}
	if n := taken.Load(); n != 1 {
		t.Errorf("asked %d times", n)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := d.dial(ctx, "tcp", "127.0.0.1:1"); !errors.Is(err, context.Canceled) {
		t.Errorf("after a cancellation: %v", err)
	}

	awake := karsttest.Start(t).Bootstrap()[0]
	d.timeout = time.Minute
	cl, err := kgo.NewClient(kgo.SeedBrokers(silent, awake), kgo.Dialer(d.dial), kgo.RequestTimeoutOverhead(10*time.Minute),
		kgo.RequestRetries(5))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for range 4 { // the client may start with either broker
		if _, err := kmsg.NewPtrMetadataRequest().RequestWith(context.Background(), cl); err != nil {
			t.Error(err)
		}
	}
	if !d.mu.responsive[awake] {
		t.Error("a broker that answered is asked again")
	}
}

// If only one address is given, there is no other broker to try, so a probe is pointless.
func TestOnlySeedIsNotProbed(t *testing.T) {
	silent, _ := unresponsivePort(t)
	d := newDialer(time.Minute, nil)
	d.skipProbeFor(silent)
	c, err := d.dial(context.Background(), "tcp", silent)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
}
