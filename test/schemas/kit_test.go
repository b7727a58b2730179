// Package schemas_test runs the schema registry and the HTTP API on whole brokers in this process.
package schemas_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/private"
)

// patience bounds each wait. It is generous, for overloaded machines.
const patience = time.Minute

// site is a cluster with a client of one user. Its methods fail the test on any error.
type site struct {
	t       *testing.T
	brokers []*karsttest.Broker // broker n is at n-1
	login   []kgo.Opt
	client  *kgo.Client // it produces to the partition that a record names
	admin   *kadm.Client
	via     int // the place of the broker that gets the registry's calls
}

// startSite starts n brokers, and waits until each serves the registry. The caller's options come
// last, and win.
func startSite(t *testing.T, n int, opts ...karsttest.Option) *site {
	t.Helper()
	return (&site{t: t}).start(n, opts)
}

// startGuardedSite is startSite with an authorizer and PLAIN. A password is the user's name. The
// site's client is that of the super user root; see as.
func startGuardedSite(t *testing.T, n int, users []string, opts ...karsttest.Option) *site {
	t.Helper()
	jaas := `org.apache.kafka.common.security.plain.PlainLoginModule required user_root="root"`
	for _, name := range users {
		jaas += fmt.Sprintf(" user_%s=%q", name, name)
	}
	return (&site{t: t, login: loginOf("root")}).start(n, append(options(
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config="+jaas+";", "authorizer.class.name=karst", "super.users=User:root",
	), opts...))
}

func loginOf(user string) []kgo.Opt {
	return []kgo.Opt{kgo.SASL(plain.Auth{User: user, Pass: user}.AsMechanism())}
}

// options makes broker settings of "name=value".
func options(pairs ...string) (opts []karsttest.Option) {
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		opts = append(opts, karsttest.Setting(name, value))
	}
	return opts
}

func (s *site) start(n int, opts []karsttest.Option) *site {
	s.t.Helper()
	opts = append(options("offsets.topic.num.partitions=2", "group.initial.rebalance.delay.ms=0"), opts...)
	if n == 1 {
		s.brokers = append(s.brokers, karsttest.Start(s.t, opts...))
	} else {
		c := karsttest.StartCluster(s.t, n, opts...)
		for id := 1; id <= n; id++ {
			s.brokers = append(s.brokers, c.Broker(id))
		}
	}
	s.connect()
	for i := range s.brokers {
		s.at(i).awaitRegistry()
	}
	return s
}

func (s *site) connect() {
	s.client = s.newClient()
	s.admin = kadm.NewClient(s.client)
	s.admin.SetTimeoutMillis(int32(patience.Milliseconds()))
}

// with returns the site for a subtest.
func (s *site) with(t *testing.T) *site {
	sub := *s
	sub.t = t
	return &sub
}

// as returns a guarded site for another user.
func (s *site) as(user string) *site {
	other := *s
	other.login = loginOf(user)
	other.connect()
	return &other
}

// at returns the site whose calls of the registry go to the broker at a place, from 0.
func (s *site) at(place int) *site {
	other := *s
	other.via = place
	return &other
}

func (s *site) addresses() (all []string) {
	for _, b := range s.brokers {
		all = append(all, b.Bootstrap()...)
	}
	return all
}

func (s *site) newClient(opts ...kgo.Opt) *kgo.Client {
	s.t.Helper()
	c, err := kgo.NewClient(append(append([]kgo.Opt{
		kgo.SeedBrokers(s.addresses()...), kgo.MaxVersions(nil),
		kgo.SoftwareNameAndVersion("kctl", "test"), // only kctl is offered the private requests
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.UnknownTopicRetries(-1), kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.RequestRetries(3000), kgo.RetryTimeout(patience), kgo.RequestTimeoutOverhead(patience),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0),
	}, s.login...), opts...)...)
	s.must(err)
	s.t.Cleanup(c.Close)
	return c
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	s.t.Cleanup(cancel)
	return ctx
}

// eventually waits until check returns nil.
func (s *site) eventually(check func() error) {
	s.t.Helper()
	deadline := time.Now().Add(patience)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			s.t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func unless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// createTopic gives each partition a replica on up to three brokers. Settings are "name=value".
func (s *site) createTopic(topic string, partitions int32, pairs ...string) {
	s.t.Helper()
	configs := map[string]*string{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		configs[name] = &value
	}
	created, err := s.admin.CreateTopic(s.ctx(), partitions, int16(min(3, len(s.brokers))), configs, topic)
	if err != nil {
		s.t.Fatalf("create %s: %v: %s", topic, err, created.ErrMessage)
	}
}

// alter sets "name=value" for a topic, and deletes a "name".
func (s *site) alter(topic string, pairs ...string) error {
	var changes []kadm.AlterConfig
	for _, pair := range pairs {
		name, value, set := strings.Cut(pair, "=")
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &value})
		if !set {
			changes[len(changes)-1].Op = kadm.DeleteConfig
		}
	}
	answers, err := s.admin.AlterTopicConfigs(s.ctx(), changes, topic)
	if err == nil && answers[0].Err != nil {
		err = fmt.Errorf("%w: %s", answers[0].Err, answers[0].ErrMessage)
	}
	return err
}

// grant allows a user operations on a topic, or on the cluster if topic is empty. Other brokers
// than the one that was asked may learn of it a moment later.
func (s *site) grant(user, topic string, ops ...kadm.ACLOperation) {
	s.t.Helper()
	b := kadm.NewACLs().Allow("User:" + user).Operations(ops...).ResourcePatternType(kadm.ACLPatternLiteral)
	if topic == "" {
		b.Clusters()
	} else {
		b.Topics(topic)
	}
	results, err := s.admin.CreateACLs(s.ctx(), b)
	s.must(err)
	for _, r := range results {
		s.must(r.Err)
	}
}

// metric returns the sum of a counter or gauge on the broker that gets the calls; 0 if it has none.
func (s *site) metric(name string) (sum float64) {
	s.t.Helper()
	families, err := s.brokers[s.via].Broker().Metrics().Gather()
	s.must(err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

// call sends one call of the registry's API as kctl does. It waits out a closed connection.
func (s *site) call(method, uri, body string) (status int, answer string) {
	s.t.Helper()
	q, ctx := private.SchemaCall{Method: method, URI: uri, Body: []byte(body)}, s.ctx()
	s.eventually(func() error {
		a, err := private.Schemas.Call(ctx, s.client.SeedBrokers()[s.via], q)
		status, answer = a.Status, string(a.Body)
		return err
	})
	return status, answer
}

// ok is call for an answer with status 200.
func (s *site) ok(method, uri, body string) string {
	s.t.Helper()
	status, answer := s.call(method, uri, body)
	if status != http.StatusOK {
		s.t.Fatalf("%s %s: %d %s", method, uri, status, answer)
	}
	return answer
}

// refused is call for an answer with an error code, whose message has the given words.
func (s *site) refused(method, uri, body string, code int, words string) {
	s.t.Helper()
	_, answer := s.call(method, uri, body)
	if !strings.Contains(answer, fmt.Sprintf(`"error_code":%d,`, code)) || !strings.Contains(answer, words) {
		s.t.Fatalf("%s %s: %s, want %d with %q", method, uri, answer, code, words)
	}
}

// awaitRegistry waits for the cluster level, and for a leader of the registry's topic if it exists.
func (s *site) awaitRegistry() {
	s.t.Helper()
	s.eventually(func() error {
		status, answer := s.call("GET", "/subjects", "")
		return unless(status < 500, "the registry answers %s", answer)
	})
}

// registration is the body that registers a schema. An empty type is Avro.
func registration(schemaType, text string) string {
	body, _ := json.Marshal(map[string]string{"schemaType": schemaType, "schema": text}) // only strings
	return string(body)
}

// avroRecord is an Avro schema as the registry stores it: a record with the string field f.
func avroRecord(name string) string {
	return fmt.Sprintf(`{"type":"record","name":%q,"fields":[{"name":"f","type":"string"}]}`, name)
}

// register returns the id of a schema.
func (s *site) register(subject, schemaType, text string) int32 {
	s.t.Helper()
	var a struct{ ID int32 }
	answer := s.ok("POST", "/subjects/"+url.PathEscape(subject)+"/versions", registration(schemaType, text))
	s.must(json.Unmarshal([]byte(answer), &a))
	return a.ID
}
