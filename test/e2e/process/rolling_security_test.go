package process

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"net"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The steps are those of docs/security.md. A producer writes throughout, and a consumer group reads.
func TestRollingChangeToSASLSSL(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3, "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0")
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "plain", "secure", "-p", "3", "-r", "3")
	d, read := e2ekit.Drive(t, c, "plain", 3, 300), e2ekit.FollowInGroup(t, "plain", kgo.SeedBrokers(c.BootstrapServers()...))
	cl := e2ekit.Client(t, "", kgo.SeedBrokers(c.BootstrapServers()...))
	roll := func(change func(b *proc.Broker, host string)) {
		t.Helper()
		for _, b := range c.Brokers {
			b.Stop()
			host, _, _ := net.SplitHostPort(b.Addr)
			change(b, host)
			b.Start()
			testkit.Eventually(t, "all replicas are in sync", func() bool { return allInSync(t, cl) })
			d.AwaitAcks(20)
		}
	}

	brokerCA, clientCA := certstest.NewCA("brokers"), certstest.NewCA("listeners")
	issue := func(ca *certstest.KeyPair, host string) *certstest.KeyPair {
		return ca.Issue(host, func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.ParseIP(host)} })
	}
	gossipKey := certstest.WriteTempFile(t, base64.StdEncoding.EncodeToString([]byte("0123456789abcdef")))
	roll(func(b *proc.Broker, host string) {
		p := issue(brokerCA, host)
		b.AddSettings("karst.cluster.tls=allow", "karst.gossip.key.file="+gossipKey,
			"karst.cluster.tls.ca="+certstest.WriteTempFile(t, brokerCA.CertPEM),
			"karst.cluster.tls.cert="+certstest.WriteTempFile(t, p.CertPEM), "karst.cluster.tls.key="+certstest.WriteTempFile(t, p.KeyPEM))
	})
	roll(func(b *proc.Broker, _ string) { b.AddSettings("karst.cluster.tls=require") })

	const port = ":19094" // each broker has a loopback address of its own
	var seeds []string
	roll(func(b *proc.Broker, host string) {
		p := issue(clientCA, host)
		b.AddSettings("ssl.keystore.location=" + certstest.WriteTempFile(t, p.KeyPEM+p.CertPEM))
		b.Listeners, seeds = "PLAINTEXT://"+b.Addr+",SASL_SSL://"+host+port, append(seeds, host+port)
	})
	user := kadm.UpsertSCRAM{User: "app", Password: "secret", Mechanism: kadm.ScramSha512, Iterations: 4096}
	if altered, err := kadm.NewClient(cl).AlterUserSCRAMs(e2ekit.Within(t), nil, []kadm.UpsertSCRAM{user}); err != nil || !altered.Ok() {
		t.Fatal(altered, err)
	}
	login := []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: clientCA.Pool()}), kgo.SASL(scram.Auth{User: "app", Pass: "secret"}.AsSha512Mechanism())}
	for _, seed := range seeds {
		cl := e2ekit.Client(t, seed, login...)
		testkit.Eventually(t, seed+" knows the user", func() bool { return cl.Ping(e2ekit.Within(t)) == nil })
	}
	cl.Close()
	d.Verify(c.BootstrapServers()[0])
	d.RequireNoErrors()
	read(d.AcknowledgedCount())

	login = append(login, kgo.SeedBrokers(seeds...))
	d, read = e2ekit.Drive(t, c, "secure", 3, 300, login...), e2ekit.FollowInGroup(t, "secure", login...)
	cl = e2ekit.Client(t, "", login...)
	roll(func(b *proc.Broker, host string) { b.Listeners = "SASL_SSL://" + host + port })
	d.Verify(seeds[0])
	d.RequireNoErrors()
	read(d.AcknowledgedCount())
	if e2ekit.Client(t, seeds[0]).Ping(e2ekit.Within(t)) == nil {
		t.Error("a client without TLS is served")
	}
}

// allInSync reports whether each of three brokers sees every partition with a full ISR.
func allInSync(t *testing.T, cl *kgo.Client) bool {
	for id := range 3 {
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(e2ekit.Within(t), cl.Broker(id+1))
		if err != nil {
			return false
		}
		for _, topic := range resp.Topics {
			if slices.ContainsFunc(topic.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return len(p.ISR) < 3 }) {
				return false
			}
		}
	}
	return true
}
