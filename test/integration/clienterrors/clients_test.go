package clienterrors

import (
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/test/internal/proc"
)

func write(t *testing.T, cl *kgo.Client, topic, value string) error {
	return cl.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()
}

func TestRejectedWritesAreReportedWithTheirProducer(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create orders -c max.message.bytes=1000")
	cl := r.client()
	r.Must(write(t, cl, "orders", "small"))
	r.forAMinute(func() { _ = write(t, cl, "orders", strings.Repeat("x", 2000)) })
	r.Must(has(r.doctor(), "clients-refused", "orders", victim, "MESSAGE_TOO_LARGE", "exceeds the limit of 1000"))
	r.Must(has(r.mustKctl("cluster health"), "MESSAGE_TOO_LARGE"))
	r.Must(has(r.mustKctl("topic describe orders"), `writer "victim" at 127.0.0.1`, "last write", "8 rejected writes"))
	r.Must(has(r.mustKctl("topic describe orders -o json"), `"records": 1,`, `"refusals": 8,`))
	r.Must(has(r.get("/topic/producers?name=orders"), victim, "MESSAGE_TOO_LARGE"))
	r.AdvanceWallClock(time.Minute)
	r.Must(has(r.doctor(), "[]"))
}

func TestProducerWithAcksZeroIsReportedToo(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create orders -c cleanup.policy=compact")
	testkit.Await(t, func() error {
		r.forAMinute(func() {
			r.Must(write(t, r.client(kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite()), "orders", "no key"))
		})
		return has(r.doctor(), "clients-refused", "orders", "INVALID_RECORD")
	})
}

func TestOversizedGroupIsReportedWithItsSetting(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	cl, member := r.client(), ""
	assign := func() int16 {
		join := &kmsg.JoinGroupRequest{
			Group: "sink", SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 60_000, ProtocolType: "consumer",
			InstanceID: new("only"), MemberID: member, Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		}
		joined, err := join.RequestWith(t.Context(), cl)
		r.Must(err)
		member = joined.MemberID
		return r.send(cl, &kmsg.SyncGroupRequest{
			Group: "sink", Generation: joined.Generation, MemberID: member, InstanceID: join.InstanceID,
			ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: make([]byte, 2<<20)}},
		}).(*kmsg.SyncGroupResponse).ErrorCode
	}
	const raise = "config set topic __consumer_offsets max.message.bytes="
	testkit.Eventually(t, "the default takes the group", func() bool { return assign() == 0 })
	r.mustKctl(raise + "1000000")
	r.forAMinute(func() { assign() })
	r.Must(has(r.doctor(), "group sink", "SyncGroup", "exceeds the limit", raise))
	r.mustKctl(raise + "5000000")
	testkit.Eventually(t, "the group gets its partitions", func() bool { return assign() == 0 })
}

// The metadata rejects a transactional id beyond its limit with a code that usually indicates a
// client error.
func TestTransactionalIDLimitFailsTheHealthCheck(t *testing.T) {
	t.Parallel()
	r := start(t, func(api protocol.API) protocol.API {
		if api.Key != kmsg.InitProducerID.Int16() {
			return api
		}
		return protocol.NewAPI(api.Min, api.Max, func(c *protocol.Call, _ *kmsg.InitProducerIDRequest) {
			c.Reply(&kmsg.InitProducerIDResponse{ErrorCode: c.RecordErrorReason("", 42, &metadata.PreconditionError{Reason: "the limit"})})
		})
	})
	id := "flink-"
	r.forAMinute(func() { id += "1"; r.send(r.client(), &kmsg.InitProducerIDRequest{TransactionalID: &id}) })
	out, status := r.kctl("cluster health")
	r.Must(has(out, "InitProducerId", "the limit", id))
	r.Must(testkit.ErrorUnless(status != 0, "cluster health passes"))
	r.AdvanceWallClock(25 * time.Second)
	r.mustKctl("cluster health")
}

func TestInvalidRequestsDoNotCountAsClusterErrors(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create t")
	cl := r.client()
	r.forAMinute(func() {
		r.send(cl, &kmsg.MetadataRequest{Topics: make([]kmsg.MetadataRequestTopic, 1)})
		r.send(cl, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Op: 9, Value: new("1")}},
		}}})
		for _, api := range protocol.APISpecs() {
			if api.Support == "serve" && api.Key != kmsg.Produce.Int16() {
				_, _ = cl.SeedBrokers()[0].Request(t.Context(), kmsg.RequestForKey(api.Key)) // some end the connection
			}
		}
	})
	r.Must(has(r.doctor(), "UNKNOWN_SERVER_ERROR", "!requests-failing"))
	r.mustKctl("cluster health")
}

func TestGroupRequestsBeforeAnyGroupExistsDoNotCountAsClusterErrors(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	cl := r.client()
	r.forAMinute(func() {
		r.send(cl, &kmsg.DescribeGroupsRequest{Groups: []string{"g"}})
		r.send(cl, &kmsg.ListGroupsRequest{})
	})
	r.Must(has(r.doctor(), "COORDINATOR_NOT_AVAILABLE", "!requests-failing"))
}

func TestPortProbesRaiseNoFinding(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.forAMinute(func() {
		for _, text := range []string{"", "GET / HTTP/1.1\r\n\r\n"} {
			conn, err := net.Dial("tcp", r.addr)
			r.Must(err)
			_, err = io.WriteString(conn, text)
			r.Must(err)
			r.Must(conn.Close())
		}
		for _, path := range []string{"/v1/", "/registry/health", "/registry/config/t-value", "/nothing"} {
			r.get(path)
		}
	})
	r.Must(has(r.doctor(), "[]"))
}

func TestHTTPAndRegistryErrorsAreCountedWithoutRecordContents(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create cards -c karst.schema.validation=payload -c confluent.value.schema.validation=true")
	r.Must(has(r.call(http.MethodPost, "/registry/subjects/cards-value/versions",
		`{"schemaType": "JSON", "schema": "{\"type\": \"object\", \"additionalProperties\": false}"}`), `"id":1`))
	cl, record := r.client(), `{"4111-1111": 1}`
	r.forAMinute(func() {
		r.Must(has(r.call(http.MethodPost, "/v1/topics/cards/records?value_schema=1", record), "4111"))
		_ = write(t, cl, "cards", "\x00\x00\x00\x00\x01"+record)
		r.call(http.MethodPost, "/registry/subjects/pay-value/versions", `{"schema": "nonsense"}`)
		r.get("/v1/topics/missing/records")
		r.call(http.MethodPost, "/v1/misspelt", record)
		_, _ = tls.Dial("tcp", r.http, nil)
	})
	r.Must(has(r.doctor(), "unknown path", "TLS is not enabled on this port"))
	r.Must(has(r.doctor(), "HTTP requests", "does not match schema", "!4111-", "Registry requests", "pay-value", "missing"))
}

func TestConnectionLimitIsReportedByTheBroker(t *testing.T) {
	t.Parallel()
	r := start(t, nil, "max.connections=3")
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", r.addr)
		if err == nil { // the reset may be faster
			t.Cleanup(func() { _ = conn.Close() })
		}
		return conn
	}
	testkit.AwaitCostly(t, func() error {
		r.forAMinute(func() { dial() })
		return has(r.get("/"), "connections-refused",
			"max.connections allows 3 connections, and the address with the most connections is 127.0.0.1")
	})
}

func TestAuthFailuresAreShownOnlyToAuthorizedUsers(t *testing.T) {
	t.Parallel()
	r := startSecured(t)
	r.mustKctl("acl create --allow watch --op describe --cluster")
	app := r.app()
	guess := r.client(kgo.SASL(plain.Auth{User: "mallory", Pass: "hunter2"}.AsMechanism()))
	stale := r.client(kgo.SASL(plain.Auth{User: "app", Pass: "old"}.AsMechanism()))
	r.forAMinute(func() {
		_ = stale.Ping(t.Context())
		r.send(app, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("salaries")}}})
		_ = guess.Ping(t.Context())
		_ = r.client().Ping(t.Context())
		r.get("/registry/subjects")
	})
	all := r.doctor()
	r.Must(has(all, "salaries", "User:app lacks the Describe permission", "!mallory", "HTTP_401", "!hunter2"))
	r.Must(has(all, "--allow User:app --op describe --topic salaries`"))
	r.Must(has(all, "before SASL authentication", "password", "new connections of User:app"))
	r.Must(testkit.ErrorUnless(strings.Count(all, "connections-refused") == 3, "want app, strangers and HTTP: %s", all))
	// The findings can enter the history in different doctor runs. Wait for each one whose names
	// must be hidden below.
	testkit.AwaitCostly(t, func() error {
		return has(r.mustKctl("events"), "clients-refused", "salaries", "new connections of User:app")
	})
	r.Must(has(r.bundle(), "TOPIC_AUTHORIZATION_FAILED", "!User:app", "!mallory"))

	r.as("watch")
	r.Must(has(r.mustKctl("events"), "clients-refused", "!salaries", "!User:app", "!mallory"))
	r.Must(has(r.doctor(), "TOPIC_AUTHORIZATION_FAILED", "LOGIN_FAILED", "!salaries", "!User:app", "!mallory"))
}

// bundle returns the uncompressed support bundle.
func (r *testCluster) bundle() string {
	file := filepath.Join(r.T.TempDir(), "bundle")
	r.Must(exec.Command(proc.Binary(r.T), append([]string{"doctor", "-b", r.addr, "--bundle", file}, r.authFlags...)...).Run())
	packed, err := os.ReadFile(file)
	r.Must(err)
	unpacked, err := gzip.NewReader(bytes.NewReader(packed))
	r.Must(err)
	bundle, err := io.ReadAll(unpacked)
	r.Must(err)
	return string(bundle)
}

func TestProducersThatFenceEachOtherAreReported(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create t")
	instance := func() *kgo.Client {
		cl := r.client(kgo.TransactionalID("pay"))
		r.Must(cl.BeginTransaction())
		r.Must(write(t, cl, "t", "first"))
		return cl
	}
	running := instance()
	for range 5 {
		r.AdvanceWallClock(20 * time.Second)
		next := instance()
		r.Must(testkit.ErrorUnless(write(t, running, "t", "second") != nil, "the earlier instance is not fenced"))
		running = next
	}
	r.Must(has(r.doctor(), `"transactional id pay"`, "its own transactional.id"))
}

func TestThrottledProducerIsShown(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create t")
	r.mustKctl("quota set --client-id " + victim + " produce=1KiB/s")
	r.Must(write(t, r.client(), "t", strings.Repeat("x", 20_000)))
	r.Must(has(r.mustKctl("topic describe t"), "throttled by a quota 1 time"))
}

func TestProducerAcksSettingIsShown(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create t")
	for text, acks := range map[string]kgo.Acks{"0": kgo.NoAck(), "1": kgo.LeaderAck(), "all": kgo.AllISRAcks()} {
		r.Must(write(t, r.client(kgo.RequiredAcks(acks), kgo.DisableIdempotentWrite()), "t", "x"))
		testkit.AwaitCostly(t, func() error { return has(r.mustKctl("topic describe t"), "no rejected writes, acks="+text) })
	}
}

func TestDescribeConfigsErrorsAreCounted(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.send(r.client(), &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "missing"},
	}})
	r.Must(has(r.get("/metrics"), `error="UNKNOWN_TOPIC_OR_PARTITION",request="DescribeConfigs"} 1`))
}

func TestAcceptedClientErrorsAreShownButRaiseNoAlert(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	r.mustKctl("topic create a b -c cleanup.policy=compact")
	cl := r.client()
	for _, c := range []struct {
		accept, series string
		status         int
	}{{"a", `"warning"} 1`, 10}, {"b", `"info"} 2`, 0}, {"a --undo", `"warning"} 1`, 10}} {
		r.mustKctl("notify accept clients-refused " + c.accept)
		r.forAMinute(func() { _, _ = write(t, cl, "a", "no key"), write(t, cl, "b", "no key") })
		out, status := r.kctl("doctor --only clients-refused")
		r.Must(has(out, "accepted clients-refused"))
		r.Must(testkit.ErrorUnless(status == c.status, "after %s, the status is %d: %s", c.accept, status, out))
		testkit.Await(t, func() error { return has(r.get("/metrics"), `{id="clients-refused",severity=`+c.series) })
	}
	r.Must(has(r.mustKctl("export"), "karst.findings.accepted", "clients-refused:b", "!clients-refused:a"))
}
