// Package schemas_test tests the schema registry and the HTTP API on an in-process cluster.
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
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// testCluster is a cluster with a client of one user. Its methods fail the test on any error.
type testCluster struct {
	testcluster.Cluster
	via int // the index in Brokers of the broker that gets the registry's calls
}

// startCluster starts n brokers, and waits until each serves the registry. The caller's options
// override the defaults.
func startCluster(t *testing.T, n int, opts ...testcluster.Option) *testCluster {
	t.Helper()
	return start(t, n, nil, opts...)
}

// startSecuredCluster is like startCluster, with an authorizer and SASL/PLAIN. Each password is the
// user's name. The cluster's client is the super user root; the method as selects another user.
func startSecuredCluster(t *testing.T, n int, users []string, opts ...testcluster.Option) *testCluster {
	t.Helper()
	jaas := `org.apache.kafka.common.security.plain.PlainLoginModule required user_root="root"`
	for _, name := range users {
		jaas += fmt.Sprintf(" user_%s=%q", name, name)
	}
	return start(t, n, authOptions("root"), testcluster.WithSettings(
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config="+jaas+";", "authorizer.class.name=karst", "super.users=User:root",
	), testcluster.CombineOptions(opts...))
}

func authOptions(user string) []kgo.Opt {
	return []kgo.Opt{kgo.SASL(plain.Auth{User: user, Pass: user}.AsMechanism())}
}

func start(t *testing.T, n int, auth []kgo.Opt, opts ...testcluster.Option) *testCluster {
	t.Helper()
	s := &testCluster{Cluster: testcluster.Start(t, n, testcluster.WithLoopbackPort, testcluster.Lightweight,
		testcluster.WithSettings("karst.console=false"), testcluster.CombineOptions(opts...))}
	if auth != nil {
		s.AuthOptions = auth
		s.ReconnectClients()
	}
	for i := range s.Brokers {
		s.at(i).awaitRegistry()
	}
	return s
}

// with returns the cluster for use in a subtest.
func (s *testCluster) with(t *testing.T) *testCluster {
	sub := *s
	sub.T = t
	return &sub
}

// as returns a secured cluster with a client of another user.
func (s *testCluster) as(user string) *testCluster {
	other := *s
	other.AuthOptions = authOptions(user)
	other.ReconnectClients()
	return &other
}

// at returns the cluster with its registry calls directed to the broker with an index in Brokers.
func (s *testCluster) at(place int) *testCluster {
	other := *s
	other.via = place
	return &other
}

// grant allows a user operations on a topic, or on the cluster if topic is empty. The broker
// responds when every responsive broker has applied the change.
func (s *testCluster) grant(user, topic string, ops ...kadm.ACLOperation) {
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

// call sends one request to the registry's API as kctl does. It retries after a closed connection.
func (s *testCluster) call(method, uri, body string) (status int, reply string) {
	s.T.Helper()
	q, ctx := kctlmsg.SchemaRegistryRequest{Method: method, URI: uri, Body: []byte(body)}, s.Ctx()
	s.Eventually(func() error {
		a, err := kctlmsg.CallSchemaRegistry.Call(ctx, s.Client.SeedBrokers()[s.via], q)
		status, reply = a.Status, string(a.Body)
		return err
	})
	return status, reply
}

// ok is like call, and requires status 200.
func (s *testCluster) ok(method, uri, body string) string {
	s.T.Helper()
	status, reply := s.call(method, uri, body)
	if status != http.StatusOK {
		s.T.Fatalf("%s %s: %d %s", method, uri, status, reply)
	}
	return reply
}

// wantError is like call, and requires an error code and a message that contains the given words.
func (s *testCluster) wantError(method, uri, body string, code int, words string) {
	s.T.Helper()
	_, reply := s.call(method, uri, body)
	if !strings.Contains(reply, fmt.Sprintf(`"error_code":%d,`, code)) || !strings.Contains(reply, words) {
		s.T.Fatalf("%s %s: %s, want %d with %q", method, uri, reply, code, words)
	}
}

// awaitRegistry waits for a leader of the registry's topic if it exists.
func (s *testCluster) awaitRegistry() {
	s.T.Helper()
	s.Eventually(func() error {
		status, reply := s.call("GET", "/subjects", "")
		return testkit.ErrorUnless(status < 500, "the registry answers %s", reply)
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
func (s *testCluster) register(subject, schemaType, text string) int32 {
	s.T.Helper()
	var a struct{ ID int32 }
	reply := s.ok("POST", "/subjects/"+url.PathEscape(subject)+"/versions", registration(schemaType, text))
	s.Must(json.Unmarshal([]byte(reply), &a))
	return a.ID
}
