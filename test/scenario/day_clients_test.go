//go:build virtualclock

package scenario

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const saslPort, tlsPort = "9094", "9095"

func address(b *testcluster.Broker, port string) string {
	host, _, _ := strings.Cut(b.Addr, ":")
	return net.JoinHostPort(host, port)
}

// addSecureListeners adds a SASL listener, whose users have no permissions, and a TLS listener.
func (d *workday) addSecureListeners(b *testcluster.Broker) {
	testcluster.WithSettings(
		fmt.Sprintf("listeners=PLAINTEXT://%s,SASL_PLAINTEXT://%s,SSL://%s",
			b.Addr, address(b, saslPort), address(b, tlsPort)),
		"ssl.keystore.location="+d.keyStore, "sasl.enabled.mechanisms=PLAIN", "super.users=User:ANONYMOUS",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule "+
			`required user_ui="pw" user_forgotten="pw" user_shop="pw";`)(b)
}

func (d *workday) saslOptions(user, password string) []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(address(d.Brokers[0], saslPort)), kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()),
	}
}

func ofTopic(name string) func(alertstate.Finding) bool {
	return func(f alertstate.Finding) bool { return f.Topic == name }
}

func (d *workday) routineRejections() {
	all := kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).Operations().Allow().AllowHosts()
	d.run(0, quietFrom, 30*time.Second, func(ctx context.Context, cl *kgo.Client) {
		if acls, err := kadm.NewClient(cl).DescribeACLs(ctx, all); err == nil && acls[0].Err == nil {
			d.T.Error("the UI may list the ACLs")
		}
		_, _ = kadm.NewClient(cl).DescribeTopicConfigs(ctx, "orders")
	}, d.saslOptions("ui", "pw")...)

	d.run(2, 4, tickInterval, pollOnly, kgo.ConsumeTopics("ordres"))
	d.allow("a mistyped topic", 2, 4, ofTopic("ordres"))
}

// wrongPasswords and rejectedProducers each cause an outage while a similar finding is already
// open.
func (d *workday) wrongPasswords() {
	ping := func(ctx context.Context, cl *kgo.Client) { _ = cl.Ping(ctx) }
	d.run(1, 16, tickInterval, ping, d.saslOptions("forgotten", "old")...)
	d.expect("a forgotten client's password", 1, 16, withID("connections-refused"))
	d.run(7, 11, tickInterval, ping, d.saslOptions("shop", "old")...)
	d.expect("the main application's password", 7, 11, withID("connections-refused"))
}

func (d *workday) rejectedProducers() {
	d.create("photos", 2, "max.message.bytes=1000")
	_, err := d.Admin.CreateACLs(d.Ctx(), kadm.NewACLs().Topics("photos").ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpDescribe).Allow("User:ui"))
	d.Must(err)
	d.run(1, 16, tickInterval, writeTo("photos", nil), append(d.saslOptions("ui", "pw"), kgo.DisableIdempotentWrite())...)
	d.expect("a producer without rights", 1, 16, ofTopic("photos"))
	d.run(7, 11, tickInterval, writeTo("photos", make([]byte, 2000)), kgo.ProducerBatchCompression(kgo.NoCompression()))
	d.expect("records that are too large", 7, 11, ofTopic("photos"))
}

// fencing has two instances with one transactional id. Each restarts some seconds after it is fenced.
func (d *workday) fencing() {
	d.create("ledger", 1)
	for m := minute(4); m < 12; m += 0.25 {
		var err error
		d.run(m, m+0.4, time.Second, func(ctx context.Context, cl *kgo.Client) {
			if err == nil {
				err = transact(ctx, cl, &kgo.Record{Topic: "ledger"})
			}
		}, kgo.TransactionalID("shared"))
	}
	d.expect("producers fence each other", 4, 12, func(f alertstate.Finding) bool {
		return f.ID == "clients-refused" && strings.Contains(f.Subject, "shared")
	})
}

func transact(ctx context.Context, cl *kgo.Client, r *kgo.Record) error {
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	if err := cl.ProduceSync(ctx, r).FirstErr(); err != nil {
		return err
	}
	return cl.EndTransaction(ctx, kgo.TryCommit)
}

func (d *workday) certificate(lifetime time.Duration) string {
	return d.ca.Issue("broker", func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now(), time.Now().Add(lifetime)
		for id := range byte(3) {
			c.IPAddresses = append(c.IPAddresses, net.IPv4(127, 0, 255, id+1))
		}
	}).KeyStore(d.ca)
}

// certificates rotates one certificate after two thirds of its lifetime, and lets the next one
// expire.
func (d *workday) certificates() {
	for at, lifetime := range map[minute]time.Duration{0: 18 * time.Minute, 12: 18 * time.Minute, 34: 30 * day} {
		d.at(at, func() { certstest.ReplaceViaSymlink(d.T, d.keyStore, d.certificate(lifetime)) })
	}
	d.expect("a certificate expires", 29, 34, withID("certificate-expiring", "certificate-expired"))
}
