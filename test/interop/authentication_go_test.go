package interop

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"strings"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	kafkagoplain "github.com/segmentio/kafka-go/sasl/plain"
	kafkagoscram "github.com/segmentio/kafka-go/sasl/scram"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	xdgscram "github.com/xdg-go/scram"
)

func (a authAttempt) tlsConfig() *tls.Config {
	c := &tls.Config{RootCAs: x509.NewCertPool()}
	c.RootCAs.AppendCertsFromPEM(orPanic(os.ReadFile(a.ca)))
	if a.method == byCertificate {
		c.Certificates = []tls.Certificate{orPanic(tls.LoadX509KeyPair(a.secret, a.secret))}
	}
	return c
}

// authOutcome classifies an error as the library's authentication error or its authorization error.
// The Go libraries return a TLS alert unchanged.
func authOutcome(err, authentication, authorization error) string {
	switch {
	case err == nil:
		return written
	case errors.Is(err, authentication), strings.Contains(err.Error(), "remote error: tls: expired certificate"):
		return notAuthenticated
	case errors.Is(err, authorization):
		return notAuthorized
	}
	return err.Error()
}

func franzClient(a authAttempt) *kgo.Client {
	opts := []kgo.Opt{kgo.SeedBrokers(a.addr), kgo.DialTLSConfig(a.tlsConfig())}
	user := (scram.Auth{User: a.user, Pass: a.secret, IsToken: a.method == byDelegationToken})
	switch a.method {
	case "PLAIN":
		opts = append(opts, kgo.SASL(plain.Auth{User: a.user, Pass: a.secret}.AsMechanism()))
	case "SCRAM-SHA-256", byDelegationToken:
		opts = append(opts, kgo.SASL(user.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		opts = append(opts, kgo.SASL(user.AsSha512Mechanism()))
	case "OAUTHBEARER":
		opts = append(opts, kgo.SASL(oauth.Auth{Token: a.secret}.AsMechanism()))
	}
	return orPanic(kgo.NewClient(opts...))
}

func franzAuthenticate(ctx context.Context, a authAttempt) string {
	cl := franzClient(a)
	defer cl.Close()
	err := cl.Ping(ctx)
	if err == nil {
		err = cl.ProduceSync(ctx, &kgo.Record{Topic: a.topic, Value: []byte("v")}).FirstErr()
	}
	return authOutcome(err, kerr.SaslAuthenticationFailed, kerr.TopicAuthorizationFailed)
}

// saramaSecret supplies the SCRAM exchange and the token, which sarama leaves to its user.
type saramaSecret struct {
	authAttempt
	*xdgscram.ClientConversation
}

func (s *saramaSecret) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: s.secret}, nil
}

func (s *saramaSecret) Begin(user, password, authzID string) error {
	hash := xdgscram.SHA256
	if s.method == "SCRAM-SHA-512" {
		hash = xdgscram.SHA512
	}
	s.ClientConversation = orPanic(hash.NewClient(user, password, authzID)).NewConversation()
	return nil
}

func saramaAuthenticate(_ context.Context, a authAttempt) string {
	c := sarama.NewConfig()
	c.Producer.Return.Successes, c.Metadata.Retry.Max = true, 0
	c.Net.TLS.Enable, c.Net.TLS.Config = true, a.tlsConfig()
	s := &c.Net.SASL
	s.Enable, s.Mechanism, s.User, s.Password = a.method != byCertificate, sarama.SASLMechanism(a.method), a.user, a.secret
	s.TokenProvider = &saramaSecret{authAttempt: a}
	s.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaSecret{authAttempt: a} }
	p, err := sarama.NewSyncProducer([]string{a.addr}, c)
	if err == nil {
		defer p.Close()
		_, _, err = p.SendMessage(&sarama.ProducerMessage{Topic: a.topic, Value: sarama.StringEncoder("v")})
	}
	return authOutcome(err, sarama.ErrSASLAuthenticationFailed, sarama.ErrTopicAuthorizationFailed)
}

func kafkaGoAuthenticate(ctx context.Context, a authAttempt) string {
	d := &kafkago.Dialer{TLS: a.tlsConfig()}
	switch a.method {
	case "PLAIN":
		d.SASLMechanism = kafkagoplain.Mechanism{Username: a.user, Password: a.secret}
	case "SCRAM-SHA-256":
		d.SASLMechanism = orPanic(kafkagoscram.Mechanism(kafkagoscram.SHA256, a.user, a.secret))
	case "SCRAM-SHA-512":
		d.SASLMechanism = orPanic(kafkagoscram.Mechanism(kafkagoscram.SHA512, a.user, a.secret))
	}
	conn, err := d.DialLeader(ctx, "tcp", a.addr, a.topic, 0)
	if err == nil {
		defer conn.Close()
		_, err = conn.WriteMessages(kafkago.Message{Value: []byte("v")})
	}
	return authOutcome(err, kafkago.SASLAuthenticationFailed, kafkago.TopicAuthorizationFailed)
}
