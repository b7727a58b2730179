package process

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	unauthenticatedCount = flag.Int("preauth-connections", 5000, "connections of TestUnauthenticatedConnectionsOnEveryPortBlockNoClient")
	authDeadline         = flag.Duration("preauth-deadline", time.Minute, "the time within which a legitimate client must authenticate")
	reconnectDelay       = flag.Duration("preauth-reconnect", 3*time.Second, "the delay before a closed connection is reopened")
)

// On each port, 5,000 connections that never authenticate are silent, slow or oversized, and
// reconnect when they are closed. They share their address with the legitimate clients and the
// other brokers.
func TestUnauthenticatedConnectionsOnEveryPortBlockNoClient(t *testing.T) {
	testkit.Slow(t)
	if vfs.DescriptorLimit() < uint64(2**unauthenticatedCount) {
		testkit.SkipOrFail(t, "the limit of open files is too low")
	}
	c, secure, trust := startProtectedCluster(t)
	target := c.Broker(1)
	c.MustKctl("topic", "create", "t", "--partitions", "3")
	before, resident, hello := target.MemoryStat("RssAnon"), target.MemoryStat("VmRSS"), clientHello(t)
	halfRecord := slices.Concat([]byte{0x16, 3, 1, 0x40, 0, 1, 0, 0xff, 0xf0}, make([]byte, 16<<10-4))
	halfHello := slices.Concat(halfRecord, bytes.Repeat(append(halfRecord[:5:5], make([]byte, 16<<10)...), 2))
	for _, port := range []struct {
		name, addr string
		openings   [][]byte
	}{
		{
			"client", secure[0], [][]byte{
				nil, longNames(), append(binary.BigEndian.AppendUint32(nil, 500<<10), make([]byte, 100<<10)...),
			},
		},
		{"client TLS", secure[1], [][]byte{nil, hello, halfHello}},
		{"cluster", target.Cluster, [][]byte{nil, hello, halfHello}},
		{
			"gossip", target.Gossip, [][]byte{
				nil, {244}, append([]byte("\xf4\x05karst\x0a\x00\x10\x00\x00"), make([]byte, 128<<10)...),
			},
		},
		{"HTTP", target.HTTP, [][]byte{nil, emptyHeaders(0), emptyHeaders(6000), emptyHeaders(20_000)}},
	} {
		t.Run(port.name, func(t *testing.T) {
			s, start := openUnauthenticatedConns(t, port.addr, port.openings), time.Now()
			peak := before
			sample := func() bool { peak = max(peak, target.MemoryStat("RssAnon")); return true }
			target.Await("meet the strangers", func() bool { return sample() && s.came.Load() >= int64(*unauthenticatedCount) })
			t.Logf("all have connected after %v", time.Since(start))
			// On the flooded port, the authentication queues behind all of them.
			slowest := max(timeAuthentication(t, secure[0], nil), timeAuthentication(t, secure[1], trust), timeHTTPAuthentication(t, target.HTTP))
			target.Await("read the strangers", func() bool { return sample() && s.sent.Load() >= int64(*unauthenticatedCount*2/3) })
			if port.name == "cluster" || port.name == "gossip" {
				c.Broker(3).Stop()
				c.Broker(3).StartWithoutWaiting()
				c.Broker(3).Await("rejoin", func() bool { return sample() && c.Broker(3).ReportedReady() })
				c.AwaitHealth()
			}
			sample()
			t.Logf("RSS grew by %d MiB; the slowest login took %v", (peak-before)>>20, slowest)
			if peak-before >= 64<<20 || slowest > *authDeadline {
				t.Error("that is too much")
			}
		})
	}
	t.Logf("the peak of all was %d MiB above the start", (target.MemoryStat("VmHWM")-resident)>>20)
	e2ekit.RequireText(t, target.Log(), "too many unauthenticated connections")
}

// startProtectedCluster starts a cluster with a gossip key and TLS between its brokers. Broker 1
// also has a SASL_PLAINTEXT and a SASL_SSL listener, whose addresses are returned.
func startProtectedCluster(t *testing.T) (c *proc.Cluster, secure [2]string, trust *tls.Config) {
	c = proc.NewClusterOf(t, 3, func(int) proc.Options { return proc.Options{Env: []string{"GOGC=100"}} })
	dir := t.TempDir()
	write(t, dir, "gossip.key", []byte(base64.StdEncoding.EncodeToString(make([]byte, 32))))
	var hosts []net.IP
	for _, b := range c.Brokers {
		host, _, _ := net.SplitHostPort(b.Cluster)
		hosts = append(hosts, net.ParseIP(host))
	}
	certificates(t, dir, hosts)
	for i, b := range c.Brokers {
		b.SetFlags("--id", fmt.Sprint(i+1), "--bootstrap-expect", "3", "--join", c.GossipSeeds(),
			"--gossip-key", filepath.Join(dir, "gossip.key"), "--cluster-tls-ca", filepath.Join(dir, "ca.pem"),
			"--cluster-tls-cert", filepath.Join(dir, "b.pem"), "--cluster-tls-key", filepath.Join(dir, "b.key"))
	}
	ca := certstest.NewCA("preauth-connections")
	pair, b := ca.Issue("broker"), c.Broker(1)
	secure = [2]string{hosts[0].String() + ":19093", hosts[0].String() + ":19094"} // the address is its own
	b.Listeners = "PLAINTEXT://" + b.Addr + ",SASL_PLAINTEXT://" + secure[0] + ",SASL_SSL://" + secure[1]
	b.AddSettings("ssl.keystore.location="+certstest.WriteTempFile(t, pair.KeyPEM+pair.CertPEM), "sasl.enabled.mechanisms=PLAIN")
	for _, listener := range []string{"sasl_plaintext", "sasl_ssl"} {
		b.AddSettings("listener.name." + listener + ".plain.sasl.jaas.config=" +
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";`)
	}
	c.Start()
	c.AwaitHealth()
	return c, secure, &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}
}

// unauthenticatedConns counts the connections that have been opened, and those that have sent their
// opening bytes or were closed.
type unauthenticatedConns struct{ came, sent atomic.Int64 }

// openUnauthenticatedConns keeps the connections open until the test ends. Each sends one of the
// openings.
func openUnauthenticatedConns(t *testing.T, addr string, openings [][]byte) *unauthenticatedConns {
	s := new(unauthenticatedConns)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i := range *unauthenticatedCount {
		running.Go(func() {
			came, sent := sync.OnceFunc(func() { s.came.Add(1) }), sync.OnceFunc(func() { s.sent.Add(1) })
			for ctx := t.Context(); ctx.Err() == nil; {
				holdConnection(ctx, addr, openings[i%len(openings)], came, sent)
				select {
				case <-ctx.Done():
				case <-time.After(*reconnectDelay):
				}
			}
		})
	}
	return s
}

// holdConnection returns when the broker closes the connection. Every error is treated as such a
// close.
func holdConnection(ctx context.Context, addr string, opening []byte, came, sent func()) {
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if errors.Is(err, syscall.ECONNRESET) { // closed before this goroutine had its turn
		came()
		sent()
	}
	if err != nil {
		return
	}
	_ = nc.(*net.TCPConn).SetLinger(0) // or the ports of this machine run out
	_ = nc.(*net.TCPConn).SetWriteBuffer(16 << 10)
	defer func() { _ = nc.Close() }()
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	came()
	_, err = nc.Write(opening)
	sent()
	for reply := make([]byte, 512); err == nil; {
		_, err = nc.Read(reply)
	}
}

// clientHello is the first half of a handshake.
func clientHello(t *testing.T) []byte {
	client, server := net.Pipe()
	var ended sync.WaitGroup
	defer ended.Wait()
	defer func() { _ = server.Close() }()
	config := &tls.Config{ServerName: "broker", CurvePreferences: []tls.CurveID{tls.X25519}}
	ended.Go(func() { _ = tls.Client(client, config).Handshake() }) // it gets no response
	hello := make([]byte, 16<<10)
	n, err := server.Read(hello)
	if err != nil {
		t.Fatal(err)
	}
	return hello[:n]
}

// longNames returns a request with long names that the broker keeps for the connection.
func longNames() []byte {
	name := strings.Repeat("x", 30_000)
	req := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: name, ClientSoftwareVersion: name}
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID(name)).AppendRequest(nil, req, 1)
}

// emptyHeaders is a request whose body never comes.
func emptyHeaders(n int) []byte {
	text := []byte("GET /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n")
	for i := range n {
		text = fmt.Appendf(text, "%d:\r\n", i)
	}
	return append(text, "\r\n"...)
}

// untilDone returns how long it took until try succeeded. Real clients retry too.
func untilDone(t *testing.T, what string, try func(context.Context) error) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		err := try(ctx)
		if err == nil {
			t.Logf("%s: %v", what, time.Since(start))
			return time.Since(start)
		}
		if ctx.Err() != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

func timeAuthentication(t *testing.T, addr string, trust *tls.Config) time.Duration {
	return untilDone(t, "log in at "+addr, func(ctx context.Context) error {
		opts := []kgo.Opt{kgo.SeedBrokers(addr), kgo.SASL(plain.Auth{User: "alice", Pass: "secret"}.AsMechanism())}
		if trust != nil {
			opts = append(opts, kgo.DialTLSConfig(trust))
		}
		cl, err := kgo.NewClient(opts...)
		if err != nil {
			return err
		}
		defer cl.Close()
		_, err = cl.SeedBrokers()[0].Request(ctx, kmsg.NewPtrDescribeClusterRequest())
		return err
	})
}

func timeHTTPAuthentication(t *testing.T, addr string) time.Duration {
	return untilDone(t, "log in over HTTP", func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://alice:secret@"+addr+"/metrics", nil)
		if err != nil {
			return err
		}
		req.Header.Set("X-Forwarded-For", "192.0.2.1") // or it would be admitted without authentication
		resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()
		if _, err = io.Copy(io.Discard, resp.Body); err == nil && resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("status %s", resp.Status)
		}
		return err
	})
}

// More HTTP connections than the broker has descriptors leave enough for clients and new logs.
func TestHTTPConnectionsDoNotExhaustFileDescriptors(t *testing.T) {
	testkit.SlowParallel(t)
	b := proc.New(t, proc.Options{MaxOpenFiles: 1024, Settings: []string{"max.connections=300"}})
	b.Start()
	for range 1100 {
		nc, err := net.Dial("tcp", b.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = nc.Close() })
		_, _ = nc.Write(emptyHeaders(0)) // the broker may have closed it
	}
	timeHTTPAuthentication(t, b.HTTP) // it queues behind all of them
	if n := b.OpenFDs(); n > 200 {
		t.Errorf("%d descriptors", n)
	}
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "t", 1)
	e2ekit.Produce(t, cl, "t", 0, 10, 10)
}
