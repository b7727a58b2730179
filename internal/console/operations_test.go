package console_test

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func send(t *testing.T, client *kgo.Client, partition int32, value string) {
	t.Helper()
	retry(t, func() error {
		return client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: partition, Value: []byte(value)}).FirstErr()
	})
}

func TestConsoleWorksWhileABrokerIsDown(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3, settings(on, loopback)...)
	client, u := connect(t, c.Bootstrap()), newUser(t, c.Broker(1))
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: "t", NumPartitions: -1, ReplicationFactor: -1, ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{
			{Partition: 0, Replicas: []int32{1}}, {Partition: 1, Replicas: []int32{2}}, {Partition: 2, Replicas: []int32{3}},
		},
	}}
	retry(t, func() error {
		r, err := create.RequestWith(t.Context(), client)
		if err != nil || r.Topics[0].ErrorCode == kerr.TopicAlreadyExists.Code {
			return err
		}
		return kerr.ErrorForCode(r.Topics[0].ErrorCode)
	})
	send(t, client, 0, "reachable")
	retry(t, func() error {
		if body := u.await(200, "/quorum?format=json", `"cluster_level":6`); strings.Count(body, `"voter"`) < 2 {
			return errors.New(body)
		}
		return nil
	})
	c.Broker(3).Stop()
	u.await(200, "/topics", "leaderless")
	for _, path := range []string{"/", "/brokers", "/broker?id=3", "/quorum", "/storage", "/config", "/doctor", "/transactions"} {
		u.await(200, path, "No report from broker 3")
	}
	u.await(200, messages+"&from=time&at=-1h", ">reachable<")
	u.await(200, messages+"&format=json", `"incomplete":true`)
	u.await(200, "/topic/producers?name=t", "no leader for 1 of 3 partitions")
	u.await(200, "/transactions", "None found, but some partitions cannot be reached.")
	u.await(200, "/topic/producers?name=t&format=json", `"partition":0`)
	u.expectResult(200, "/topic?name=t", "do=Delete records&partition=0&before=1&confirm=t",
		"Deleted the records before offset 1 in partition 0 of t")

	// A reassignment to the stopped broker cannot finish.
	change := func(form string) {
		t.Helper()
		retry(t, func() error {
			if status, body := u.send("/moves?format=json", u.signed(form)); status != 200 {
				return errors.New(body)
			}
			return nil
		})
	}
	retry(t, func() error {
		_, body := u.send("/moves", u.signed("do=Move partition&topic=t&partition=0&brokers=1,3"))
		if !strings.Contains(body, "broker 3 is down, so the reassignment of 1 partition to it cannot finish") {
			return errors.New(body)
		}
		return nil
	})
	u.await(200, "/moves?format=csv", `t,0,"1, 3",3,`)
	u.await(200, "/moves", "t-0: broker 3 is down.")
	u.post(400, "/moves", "do=Set throttle&rate=0")
	change("do=Set throttle&rate=2MiB/s")
	u.await(200, "/moves?format=json", `"throttle":2097152`)
	change("do=Move partition&topic=t&partition=1&brokers=2,3&throttle=0.5MiB/s")
	u.await(200, "/moves?format=csv", ",524288,,broker 3 is down\nt,1,")
	change("do=Remove throttle")
	u.await(200, "/moves?format=csv", ",0,,broker 3 is down\nt,1,")
	change("do=Cancel move&topic=t&partition=0")
	change("do=Cancel move&topic=t&partition=1")
	u.await(200, "/moves", "No reassignments are in progress")
	u.await(200, "/topic?name=t&format=csv", "\n0,1,1,1,")
	u.expectResult(200, "/moves", "do=Cancel move&topic=t&partition=0", "nothing to change")
	u.expectResult(409, "/moves", "do=Set throttle&rate=2MiB/s", "no reassignment is copying data")
	u.await(200, "/moves?format=json", `"not_on_the_preferred_leader":1}`)
}

func TestConsoleResetsAShareGroup(t *testing.T) {
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	client, u := connect(t, b.Bootstrap()), newUser(t, b)
	for range 5 {
		send(t, client, 0, "x")
	}
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 4, -1)
	retry(t, func() error {
		r, err := kadm.NewClient(client).AlterShareGroupOffsets(t.Context(), "s", offsets)
		return cmp.Or(err, r.Error())
	})
	const reset = "/group/reset?name=s&to=shift&at=-3"
	u.await(200, reset, `value="t 0 1`)
	u.post(200, reset, "do=Apply reset&plan=t 0 1")
	u.await(200, "/groups?format=csv", "s,Empty,share,0,1,4,")
	describe := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "s"}}}
	if r, err := describe.RequestWith(t.Context(), client); err != nil || r.Groups[0].Topics[0].Partitions[0].StartOffset != 1 {
		t.Errorf("after the reset: %+v, %v", r, err)
	}
}

// startHangingTxn writes a transactional record of a producer that no coordinator knows.
func startHangingTxn(t *testing.T, b *karsttest.Broker, topic string) {
	const transactional, lengthEnd, crcEnd = 0x10, 12, 21
	batch := kmsg.RecordBatch{
		Magic: 2, Attributes: transactional, ProducerID: 7777, FirstTimestamp: -1, MaxTimestamp: -1,
		NumRecords: 1, Records: (&kmsg.Record{Length: 6}).AppendTo(nil),
	}
	raw := batch.AppendTo(nil)
	batch.Length, batch.CRC = int32(len(raw)-lengthEnd), int32(crc32.Checksum(raw[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	produce := kmsg.ProduceRequest{TransactionID: new("lost"), Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{{
		Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch.AppendTo(nil)}},
	}}}
	r, err := produce.RequestWith(t.Context(), connect(t, b.Bootstrap(), kgo.MaxVersions(kversion.V3_5_0())))
	if err != nil || r.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Fatalf("%+v, %v", r, err)
	}
}

// Brokers report the problems of all topics to whoever may describe the cluster.
func TestDoctorPageHidesTopicsThatTheUserMayNotDescribe(t *testing.T) {
	b := karsttest.Start(t, append(settings(append(secured, "transaction.partition.verification.enable=false")...),
		karsttest.Topic("salaries", 1), karsttest.Topic("public", 1))...)
	startHangingTxn(t, b, "salaries")
	startHangingTxn(t, b, "public")
	admin := kadm.NewClient(connect(t, b.Bootstrap()))
	retry(t, func() error {
		app := kadm.UpsertSCRAM{User: "app", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "one"}
		r, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{app})
		return cmp.Or(err, r.Error())
	})
	permissions := kadm.NewACLs().Allow("User:app").Clusters().Topics("public").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)
	if _, err := admin.CreateACLs(t.Context(), permissions); err != nil {
		t.Fatal(err)
	}
	u := newUser(t, b)
	u.expect(401, "/topics?format=json", "")
	u.post(200, "/topics", "do=Log in&user=app&password=one")
	page := u.await(200, "/doctor", "public-0")
	if strings.Contains(page, "salaries") || !strings.Contains(page, "in a topic that you are not authorized to describe") {
		t.Error(page)
	}
}

func TestConsoleDistinguishesHangingFromOpenTransactions(t *testing.T) {
	b := karsttest.Start(t, append(settings(on, loopback, "transaction.partition.verification.enable=false"), karsttest.Topic("t", 1))...)
	open := connect(t, b.Bootstrap(), kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	retry(t, open.BeginTransaction)
	send(t, open, 0, "x")
	startHangingTxn(t, b, "t")
	u := newUser(t, b)
	if got := u.await(200, "/transactions?format=csv&table=hanging_transactions", "t,0,7777,1,"); strings.Count(got, "\n") != 2 {
		t.Error(got)
	}
	u.await(200, messages+"&isolation=uncommitted&format=json", `"time":null`)
}

// Together, these groups have more committed offsets than the cluster view can hold.
func TestConsoleMeasuresLagOfManyGroupsWithManyPartitions(t *testing.T) {
	testkit.Slow(t)
	const groups = 1010
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 500))...)
	client := connect(t, b.Bootstrap())
	send(t, client, 7, "x")
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 0, -1)
	for i := range groups {
		retry(t, func() error { return kadm.NewClient(client).CommitAllOffsets(t.Context(), fmt.Sprint(i), offsets) })
	}
	retry(t, func() error {
		const withinBudget = 40
		list := newUser(t, b).await(200, "/groups?format=json", "")
		right, unknown := strings.Count(list, `"lag":1,`), strings.Count(list, `"lag":null,`)
		return testkit.ErrorUnless(right == withinBudget && right+unknown == groups,
			"%d groups have the right lag, and %d an unknown one", right, unknown)
	})
	newUser(t, b).await(200, "/group?name=0&format=json", `"lag":1,`) // the oldest is measured on request
}

func TestConsoleShowsSecurityAndIsAudited(t *testing.T) {
	ca, trail := certstest.NewCA("ca"), filepath.Join(t.TempDir(), "audit.log")
	server := ca.Issue("server", func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().AddDate(-1, 0, 0), time.Now().AddDate(0, 0, 3)
	})
	b := karsttest.Start(t, append(settings(secured...), settings(
		"karst.audit.log="+trail, "delegation.token.secret.key=key", "listener.security.protocol.map=PLAINTEXT:SASL_SSL",
		"ssl.keystore.type=PEM", "ssl.keystore.location="+certstest.WriteTempFile(t, server.KeyPEM+server.CertPEM),
		"sasl.enabled.mechanisms=PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config="+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_ops="first-secret" user_app="second-secret";`,
	)...)...)
	as := func(password string) *kgo.Client {
		auth := plain.Auth{User: "ops", Pass: password}.AsMechanism()
		return connect(t, b.Bootstrap(), kgo.SASL(auth), kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool()}))
	}
	if as("wrong-secret").Ping(t.Context()) == nil {
		t.Fatal("a wrong password was accepted")
	}
	var token kadm.DelegationToken
	retry(t, func() (err error) {
		token, err = kadm.NewClient(as("first-secret")).CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{})
		return err
	})
	ops, app := newUser(t, b), newUser(t, b)
	ops.post(401, "/", "do=Log in&user=ops&password=wrong-secret")
	ops.post(200, "/", "do=Log in&user=ops&password=first-secret")
	app.post(200, "/", "do=Log in&user=app&password=second-secret")
	ops.post(200, "/topics", "do=Create topic&topic=t")
	ops.post(201, "/users", "do=Add user&user=new")
	ops.post(200, "/users", "do=Set password&user=new&password=third-secret")
	ops.post(200, "/acls", "do=Add ACL&principal=User:app&operation=DESCRIBE&type=CLUSTER")
	ops.await(200, "/", "certificate-expiring")
	ops.await(200, "/brokers?format=csv&table=certificates", server.Cert.NotAfter.Format(time.DateOnly))
	for _, row := range []string{"1,http,PLAIN,1\n", "1,PLAINTEXT,PLAIN,"} {
		ops.await(200, "/clients?format=csv&table=failed_logins", row)
	}
	if strings.Contains(ops.await(200, "/tokens", token.TokenID), base64.StdEncoding.EncodeToString(token.HMAC)) {
		t.Error("the page shows a token's secret")
	}
	if strings.Contains(app.await(200, "/tokens", "Delegation tokens"), token.TokenID) {
		t.Error("the page shows another user's token")
	}
	app.expect(403, messages, "")
	app.post(403, "/broker?id=1", "do=Change setting&setting=log.retention.bytes&value=-1")
	b.Stop()
	lines, err := os.ReadFile(trail)
	if err != nil || strings.Contains(string(lines), "-secret") {
		t.Fatalf("%v: %s", err, lines)
	}
	const from = `","host":"127.0.0.1","listener":"http".*`
	for _, want := range []string{
		`"login","allowed":false,"principal":"User:ops` + from,
		`"login","allowed":true,"principal":"User:ops` + from,
		`true,"principal":"User:ops` + from + `"CreateTopics".*"resource":"t"`,
		`true,"principal":"User:ops` + from + `"AlterUserScramCredentials"`,
		`false,"principal":"User:app` + from + `"/topic/messages".*"resource":"t"`,
		`false,"principal":"User:app` + from + `"IncrementalAlterConfigs"`,
	} {
		if !regexp.MustCompile(want).Match(lines) {
			t.Errorf("no line matches %s:\n%s", want, lines)
		}
	}
}
