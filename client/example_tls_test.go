package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst"
	"github.com/karstlog/karst/client"
	"github.com/karstlog/karst/internal/security/certs/certstest"
)

// This example connects to a SASL_SSL listener. An application would take the address, the CA
// certificate and the password from its configuration.
func Example_tlsAndSASL() {
	const user, password = "app", "example-password"
	addr, caPEM, stop := secureBroker(user, password)
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	roots := x509.NewCertPool() // omit RootCAs to trust the system's CAs
	if !roots.AppendCertsFromPEM(caPEM) {
		log.Fatal("the CA certificate is not valid PEM")
	}
	security := []kgo.Opt{
		kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
		// For SCRAM-SHA-512, use scram.Auth{...}.AsSha512Mechanism() from franz-go's pkg/sasl/scram.
		kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()),
	}

	p, err := client.NewProducer(client.ProducerOptions{Bootstrap: []string{addr}, AutoCreateTopics: true, Extra: security})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = p.Close(ctx) }()
	if err := p.Send(ctx, &client.Record{Topic: "orders", Value: []byte("first order")}); err != nil {
		log.Fatal(err)
	}

	c, err := client.NewConsumer(client.ConsumerOptions{
		Bootstrap: []string{addr},
		Topics:    []string{"orders"},
		Extra:     security,
		Report:    func(err error) { log.Print(err) },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	records, err := c.Poll(ctx, 1)
	if err != nil {
		log.Fatal(err)
	}
	for _, r := range records {
		fmt.Println(string(r.Value))
	}
	// Output: first order
}

// secureBroker starts a broker whose only listener requires TLS and SASL.
func secureBroker(user, password string) (addr string, caPEM []byte, stop func()) {
	ca := certstest.NewCA("example CA")
	server := ca.Issue("broker")
	b, err := karst.New(karst.Config{InMemory: true, Listen: "SASL_SSL://127.0.0.1:0", Settings: map[string]string{
		"ssl.keystore.type":              "PEM",
		"ssl.keystore.key":               server.KeyPEM,
		"ssl.keystore.certificate.chain": server.CertPEM,
		"listener.name.sasl_ssl.plain.sasl.jaas.config": fmt.Sprintf(
			"org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=%q;", user, password),
	}})
	if err == nil {
		err = b.Start(context.Background())
	}
	if err != nil {
		log.Fatal(err)
	}
	if addr = b.Addr("SASL_SSL"); addr == "" {
		log.Fatal("the broker has no SASL_SSL listener")
	}
	return addr, []byte(ca.CertPEM), func() { _ = b.Shutdown(context.Background()) }
}
