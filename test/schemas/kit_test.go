// Package schemas_test runs the schema registry and the HTTP API on whole brokers in this process.
package schemas_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/test/internal/rig"
)

// site is a cluster with a client of one user. Its methods fail the test on any error.
type site struct {
	rig.Cluster
	via int // the index in Brokers of the broker that gets the registry's calls
}

// startSite starts n brokers, and waits until each serves the registry. The caller's options come
// last, and win.
func startSite(t *testing.T, n int, opts ...rig.Option) *site {
	t.Helper()
	return start(t, n, nil, opts...)
}

// startGuardedSite is startSite with an authorizer and PLAIN. A password is the user's name. The
// site's client is that of the super user root; see as.
func startGuardedSite(t *testing.T, n int, users []string, opts ...rig.Option) *site {
	t.Helper()
	jaas := `org.apache.kafka.common.security.plain.PlainLoginModule required user_root="root"`
	for _, name := range users {
		jaas += fmt.Sprintf(" user_%s=%q", name, name)
	}
	return start(t, n, loginOf("root"), rig.Set(
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config="+jaas+";", "authorizer.class.name=karst", "super.users=User:root",
	), rig.All(opts...))
}

func loginOf(user string) []kgo.Opt {
	return []kgo.Opt{kgo.SASL(plain.Auth{User: user, Pass: user}.AsMechanism())}
}

func start(t *testing.T, n int, login []kgo.Opt, opts ...rig.Option) *site {
	t.Helper()
	s := &site{Cluster: rig.Start(t, n, rig.Loopback, rig.Light, rig.Set("karst.console=false"), rig.All(opts...))}
	if login != nil {
		s.Login = login
		s.Connect()
	}
	for i := range s.Brokers {
		s.at(i).awaitRegistry()
	}
	return s
}

// with returns the site for a subtest.
func (s *site) with(t *testing.T) *site {
	sub := *s
	sub.T = t
	return &sub
}

// as returns a guarded site for another user.
func (s *site) as(user string) *site {
	other := *s
	other.Login = loginOf(user)
	other.Connect()
	return &other
}

// at returns the site whose calls of the registry go to the broker with an index in Brokers.
func (s *site) at(place int) *site {
	other := *s
	other.via = place
	return &other
}

// grant allows a user operations on a topic, or on the cluster if topic is empty. The broker
// answers when every responsive broker has applied the change.
func (s *site) grant(user, topic string, ops ...kadm.ACLOperation) {
	s.T.Helper()
	b := kadm.NewACLs().Allow("User:" + user).Operations(ops...).ResourcePatternType(kadm.ACLPatternLiteral)
	if topic == "" {
		b.Clusters()
	} else {
		b.Topics(topic)
	}
	results, err := s.Admin.CreateACLs(s.Ctx(), b)
	s.Must(err)
	for _, r := range results {
		s.Must(r.Err)
	}
}

// call sends one call of the registry's API as kctl does. It waits out a closed connection.
func (s *site) call(method, uri, body string) (status int, answer string) {
	s.T.Helper()
	q, ctx := private.SchemaCall{Method: method, URI: uri, Body: []byte(body)}, s.Ctx()
	s.Eventually(func() error {
		a, err := private.Schemas.Call(ctx, s.Client.SeedBrokers()[s.via], q)
		status, answer = a.Status, string(a.Body)
		return err
	})
	return status, answer
}

// ok is call for an answer with status 200.
func (s *site) ok(method, uri, body string) string {
	s.T.Helper()
	status, answer := s.call(method, uri, body)
	if status != http.StatusOK {
		s.T.Fatalf("%s %s: %d %s", method, uri, status, answer)
	}
	return answer
}

// refused is call for an answer with an error code, whose message has the given words.
func (s *site) refused(method, uri, body string, code int, words string) {
	s.T.Helper()
	_, answer := s.call(method, uri, body)
	if !strings.Contains(answer, fmt.Sprintf(`"error_code":%d,`, code)) || !strings.Contains(answer, words) {
		s.T.Fatalf("%s %s: %s, want %d with %q", method, uri, answer, code, words)
	}
}

// awaitRegistry waits for a leader of the registry's topic if it exists.
func (s *site) awaitRegistry() {
	s.T.Helper()
	s.Eventually(func() error {
		status, answer := s.call("GET", "/subjects", "")
		return testkit.Unless(status < 500, "the registry answers %s", answer)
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
	s.T.Helper()
	var a struct{ ID int32 }
	answer := s.ok("POST", "/subjects/"+url.PathEscape(subject)+"/versions", registration(schemaType, text))
	s.Must(json.Unmarshal([]byte(answer), &a))
	return a.ID
}
