package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst"
	"github.com/karstlog/karst/client"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// closingProxy returns a dialer whose first connections are closed at their first request, as by a
// proxy without a broker behind it.
func closingProxy(connections int32) kgo.Opt {
	var dialed atomic.Int32
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dialed.Add(1) > connections {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
		near, far := net.Pipe()
		go func() {
			_, _ = far.Read(make([]byte, 1024))
			_ = far.Close()
		}()
		return near, nil
	})
}

var quickRetries = []kgo.Opt{
	kgo.MetadataMinAge(10 * time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }),
}

func TestSendWaitsForABrokerBehindAProxy(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	p := producer(t, client.ProducerOptions{
		Bootstrap: b.Bootstrap(), Extra: append([]kgo.Opt{closingProxy(15)}, quickRetries...),
	})
	if err := p.Send(contextWithTimeout(t), &client.Record{Topic: "t"}); err != nil {
		t.Error(err)
	}
}

func TestTimeoutErrorReportsClosedConnections(t *testing.T) {
	t.Parallel()
	pair := certstest.NewCA("ca").Issue("broker")
	b := certstest.Must(karst.New(karst.Config{
		InMemory: true, Listen: "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
		Settings: map[string]string{"ssl.keystore.location": certstest.WriteTempFile(t, pair.KeyPEM+pair.CertPEM)},
	}))
	if err := b.Start(contextWithTimeout(t)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Shutdown(context.Background()) })
	listener := func(name string) []string { return []string{b.Addr(name)} }
	plaintext := listener("PLAINTEXT")
	for name, o := range map[string]client.ProducerOptions{
		"proxy":        {Bootstrap: plaintext, Extra: []kgo.Opt{closingProxy(1 << 30)}},
		"needless TLS": {Bootstrap: plaintext, Extra: []kgo.Opt{kgo.DialTLSConfig(&tls.Config{})}},
		"missing TLS":  {Bootstrap: listener("SSL")},
		"missing SASL": {Bootstrap: listener("SASL_PLAINTEXT")},
	} {
		o.DeliveryTimeout, o.Extra = 200*time.Millisecond, append(o.Extra, quickRetries...)
		p := producer(t, o)
		testkit.Await(t, func() error {
			err := p.Send(contextWithTimeout(t), &client.Record{Topic: "t"})
			t.Log(name, err)
			if errors.Is(err, context.DeadlineExceeded) && strings.Contains(err.Error(), "TLS or SASL settings") {
				return nil
			}
			return errors.Join(errors.New(name), err)
		})
	}
}

// mutedConn discards what is written to it while muted is set, as if the broker were suspended.
type mutedConn struct {
	net.Conn
	muted *atomic.Bool
}

func (c mutedConn) Write(p []byte) (int, error) {
	if c.muted.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestTimeoutErrorOmitsAResolvedCause(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, karsttest.Setting("auto.create.topics.enable", "false"))
	var muted atomic.Bool
	dialer := kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return mutedConn{conn, &muted}, err
	})
	p := producer(t, client.ProducerOptions{
		Bootstrap: b.Bootstrap(), RequestTimeout: time.Second,
		Extra: append([]kgo.Opt{dialer, kgo.UnknownTopicRetries(-1), kgo.RequestTimeoutOverhead(time.Second)}, quickRetries...),
	})
	sendBriefly := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		return p.Send(ctx, &client.Record{Topic: "t"})
	}
	const missing = "UNKNOWN_TOPIC_OR_PARTITION"
	testkit.Eventually(t, missing, func() bool { return strings.Contains(sendBriefly().Error(), missing) })
	admin := certstest.Must(kadm.NewOptClient(kgo.SeedBrokers(b.Bootstrap()...)))
	defer admin.Close()
	certstest.Must(admin.CreateTopic(contextWithTimeout(t), 1, 1, nil, "t"))
	if err := p.Send(contextWithTimeout(t), &client.Record{Topic: "t"}); err != nil {
		t.Fatal(err)
	}
	muted.Store(true)
	if err := sendBriefly(); !errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), missing) {
		t.Errorf("Send returned %v", err)
	}
}
