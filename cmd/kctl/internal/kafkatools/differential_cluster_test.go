package kafkatools

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/testkit"
)

// inputFiles are the files and inputs that the command lines refer to.
var inputFiles = map[string]string{
	"client.properties":    "client.id=script\n",
	"topic.properties":     "segment.bytes=2097152\n",
	"reader.properties":    "parse.key=true\nkey.separator=:\n",
	"formatter.properties": "print.key=true\nprint.offset=true\nprint.partition=true\nkey.separator=|\n",
	"alice.properties": "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=" +
		`org.apache.kafka.common.security.scram.ScramLoginModule required username="alice" password="secret";`,
	"server.properties": "process.roles=broker,controller\nnode.id=1\nlog.dirs=@logs\n" +
		"listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n" +
		"controller.quorum.bootstrap.servers=localhost:9093\n",
	"offsets.csv":     "orders,0,4\norders,1,1\nold,0,4\n",
	"trim.json":       `{"version":1,"partitions":[{"topic":"orders","partition":0,"offset":1}]}`,
	"beyond.json":     `{"version":1,"partitions":[{"topic":"orders","partition":0,"offset":300}]}`,
	"version2.json":   `{"version":2,"partitions":[{"topic":"orders","partition":0,"offset":1}]}`,
	"move.json":       `{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1]}]}`,
	"topics.json":     `{"version":1,"topics":[{"topic":"orders"}]}`,
	"partitions.json": `{"partitions":[{"topic":"orders","partition":0}]}`,
	"pairs":           "k1:v1\r\nk2:\n:v3\nk4:v:4",
	"headers":         "a:1,b:N\tk\tv\nN\tN\tN\nbare\tk\tv\n",
	"large":           "k:before\nk:" + strings.Repeat("x", 2<<20) + "\nk:after\n",
}

// must is for steps of the fixture, which fail only if the test is broken.
func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// A testCluster provides the same initial state to every command line. It replaces its broker
// whenever a command has changed that state.
type testCluster struct {
	t            *testing.T
	dir          string
	plain, sasl  string // addresses
	broker       *karst.Broker
	cl, alice    *kgo.Client
	adm          *kadm.Client
	placeholders []string // placeholders and their values, in pairs
	before       []string // the state before each command line
}

var clusterCount atomic.Int32

func newTestCluster(t *testing.T) *testCluster {
	// Each broker has a host address of its own, so a client that one of Kafka's tools has left
	// running cannot reach another test's server.
	host := fmt.Sprintf("127.%d.%d.%d", 200+clusterCount.Add(1)%50, os.Getpid()>>8&255, os.Getpid()&255)
	s := &testCluster{t: t, dir: t.TempDir() + "/", plain: testkit.ReserveAddr(t, host), sasl: testkit.ReserveAddr(t, host)}
	for name, text := range inputFiles {
		check(os.WriteFile(s.dir+name, []byte(strings.ReplaceAll(text, "@", s.dir)), 0o600))
	}
	t.Cleanup(s.stop)
	return s
}

func (s *testCluster) stop() {
	if s.broker != nil {
		s.cl.Close()
		s.alice.Close()
		check(s.broker.Shutdown(context.Background()))
		s.broker = nil
		check(os.RemoveAll(s.dir + "logs"))
	}
}

func (s *testCluster) start() {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	settings := map[string]string{
		"sasl.enabled.mechanisms":                      "SCRAM-SHA-256",
		"authorizer.class.name":                        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                                  "User:ANONYMOUS",
		"delegation.token.secret.key":                  "a key for the tokens of this test",
		"group.initial.rebalance.delay.ms":             "0",
		"log.retention.ms":                             "-1",
		"offsets.topic.num.partitions":                 "1",
		"share.coordinator.state.topic.num.partitions": "1",
	}
	settings["karst.group.new.partitions.from.start"] = "false" // the tools are compared, not the brokers
	s.broker = must(karst.New(karst.Config{
		InMemory: true, Listen: "PLAINTEXT://" + s.plain + ",SASL_PLAINTEXT://" + s.sasl, Settings: settings,
		Logger: slog.New(slog.DiscardHandler),
	}))
	check(s.broker.Start(ctx))
	s.cl = s.client(kgo.DisableIdempotentWrite(), kgo.ProducerLinger(0))
	s.alice = s.client(kgo.SeedBrokers(s.sasl),
		kgo.SASL(scram.Auth{User: "alice", Pass: "secret"}.AsSha256Mechanism()))
	s.adm = kadm.NewClient(s.cl)
	must(s.adm.CreateTopic(ctx, 2, 1, map[string]*string{"max.message.bytes": new("8000000")}, "orders"))
	must(s.adm.CreateTopic(ctx, 2, 1, nil, "app-store-changelog"))
	check(must(s.adm.CreateTopics(ctx, 1, 1, nil, "old", "pending")).Error())
	s.addRecords(ctx)
	s.addGroups(ctx)
	s.placeholders = []string{
		"$ADDRESS", s.plain, "$SASL", s.sasl, "$HMAC", s.addAccess(ctx), " @", " " + s.dir,
		"$OLD_ID", ops.TopicID(must(s.adm.ListTopics(ctx))["old"].ID), "$LOG_DIR", must(os.Getwd()) + "/karst-data/log",
	}
	s.before = s.state()
}

func (s *testCluster) client(opts ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(s.plain), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MaxVersions(nil),
		kgo.DisableClientMetrics(),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.RetryBackoffFn(func(n int) time.Duration { return time.Duration(n*n*n) * time.Millisecond }),
	}, opts...)...))
}

func (s *testCluster) addRecords(ctx context.Context) {
	for i := range byte(5) {
		number := &kgo.Record{
			Topic: "old", Value: []byte{0, 0, 0, 0, 0, 0, 0, 63 + i},
			Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("ab")}},
		}
		if i < 4 {
			number.Key = []byte{63, 1, 2, i}
		}
		for _, r := range []*kgo.Record{
			number,
			{Topic: "orders", Key: []byte{'k', '0' + i}, Value: []byte{'a', '0' + i}},
			{Topic: "orders", Partition: 1, Value: []byte{'b', '0' + i}},
		} {
			r.Timestamp = time.Date(2020, 1, 1, 0, 0, int(i), 0, time.UTC)
			check(s.cl.ProduceSync(ctx, r).FirstErr())
		}
	}
	check(must(s.adm.DeleteRecords(ctx, offsetOf("old", 2))).Error())
	segment := s.fetch(must(s.adm.ListTopics(ctx))["orders"], 0, 0).RecordBatches
	check(os.WriteFile(s.dir+"00000000000000000000.log", segment, 0o600))

	open := s.client(kgo.TransactionalID("pay"), kgo.TransactionTimeout(15*time.Minute))
	defer open.Close()
	check(open.BeginTransaction())
	check(open.ProduceSync(ctx, &kgo.Record{Topic: "pending", Value: []byte("open")}).FirstErr())
}

func offsetOf(topic string, at int64) kadm.Offsets {
	return kadm.OffsetsList{{Topic: topic, At: at, LeaderEpoch: -1}}.Offsets()
}

// addGroups adds groups of each type. None has a member, or an offset in partition 1 of orders.
func (s *testCluster) addGroups(ctx context.Context) {
	check(s.adm.CommitAllOffsets(ctx, "billing", offsetOf("orders", 2)))
	check(s.adm.CommitAllOffsets(ctx, "billing", offsetOf("old", 3)))
	check(s.adm.CommitAllOffsets(ctx, "audit", offsetOf("orders", 1)))

	join := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	check(json.Unmarshal([]byte(`{"Group":"app", "MemberID":"m", "RebalanceTimeoutMillis":1000, "ProcessID":"p",
		"ActiveTasks":[], "StandbyTasks":[], "WarmupTasks":[], "Topology":{"Subtopologies":[{"SubtopologyID":"0",
		"SourceTopics":["orders"], "StateChangelogTopics":[{"Topic":"app-store-changelog"}]}]}}`), join))
	leave := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	leave.Group, leave.MemberID, leave.MemberEpoch = "app", "m", -1
	for _, req := range []*kmsg.StreamsGroupHeartbeatRequest{join, leave} {
		resp := must(req.RequestWith(ctx, s.cl.SeedBrokers()[0]))
		check(exit.KafkaError(resp.ErrorCode, resp.ErrorMessage))
	}
	check(s.adm.CommitAllOffsets(ctx, "app", offsetOf("orders", 3)))

	share := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	check(json.Unmarshal([]byte(`{"GroupID":"jobs", "Topics":[{"Topic":"orders", "Partitions":[{"StartOffset":1}]}]}`),
		share))
	testkit.Await(s.t, func() error {
		resp := must(share.RequestWith(ctx, s.cl.SeedBrokers()[0]))
		if resp.ErrorCode != 0 {
			return kerr.ErrorForCode(resp.ErrorCode)
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
}

// addAccess adds ACLs, and a user with a quota and a token. It returns the token's HMAC.
func (s *testCluster) addAccess(ctx context.Context) string {
	must(s.adm.CreateACLs(ctx, kadm.NewACLs().Topics("orders").Allow("User:alice", "User:bob").
		Operations(kadm.OpRead, kadm.OpWrite).ResourcePatternType(kadm.ACLPatternLiteral)))
	must(s.adm.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("alice")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 5000}},
	}}))
	must(s.adm.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{
		{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"},
	}))
	token := must(kadm.NewClient(s.alice).CreateDelegationToken(ctx, kadm.CreateDelegationToken{}))
	return base64.StdEncoding.EncodeToString(token.HMAC)
}

func (s *testCluster) fetch(t kadm.TopicDetail, partition int32, from int64) *kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, from, 16<<20
	req := kmsg.NewPtrFetchRequest()
	req.Topics = []kmsg.FetchRequestTopic{{TopicID: t.ID, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return &must(req.RequestWith(s.t.Context(), s.cl.SeedBrokers()[0])).Topics[0].Partitions[0]
}

// stateLines describes the state of a cluster, with one line for each resource.
type stateLines []string

func (f *stateLines) add(format string, args ...any) { *f = append(*f, fmt.Sprintf(format, args...)) }

func (s *testCluster) state() []string {
	cl := s.client() // with no cached metadata
	defer cl.Close()
	ctx, adm := s.t.Context(), kadm.NewClient(cl)
	client := ops.Client{Kafka: cl, Admin: adm, Timeout: time.Minute, Now: time.Now, Warn: s.t.Logf}
	var f stateLines
	s.addTopicState(ctx, adm, &f)
	for _, g := range must(adm.ListGroups(ctx)) {
		f.add("group %s", g.Group)
		offsets := must(groupops.CommittedOffsets(ctx, client, g.Group))
		for tp, at := range offsets {
			f.add("offset %s %s %d", g.Group, tp, at)
		}
	}
	for _, t := range must(adm.ListTransactions(ctx, nil, []string{"Ongoing"})) {
		f.add("transaction %s", t.TxnID)
	}
	for b := range must(client.ACLs(ctx)) {
		f.add("acl %v", b)
	}
	for _, q := range must(adm.DescribeClientQuotas(ctx, false, nil)) {
		for _, v := range q.Values {
			f.add("quota %s %s", q.Entity, v)
		}
	}
	users := must(adm.DescribeUserSCRAMs(ctx))
	for _, u := range users {
		f.add("user %s %v", u.User, u.CredInfos)
	}
	if _, ok := users["alice"]; ok {
		for i := range must(kadm.NewClient(s.alice).DescribeDelegationTokens(ctx)) {
			f.add("token %d", i)
		}
	}
	if _, err := os.Stat(s.dir + "logs/meta.properties"); err == nil {
		f.add("formatted")
	}
	return f
}

func (s *testCluster) addTopicState(ctx context.Context, adm *kadm.Client, f *stateLines) {
	topics := must(adm.ListTopics(ctx))
	must(adm.ListStartOffsets(ctx, topics.Names()...)).Each(func(o kadm.ListedOffset) {
		f.add("partition %s-%d", o.Topic, o.Partition)
		s.addRecordState(topics[o.Topic], o.Partition, o.Offset, f)
	})
	for _, r := range slices.Concat(must(adm.DescribeTopicConfigs(ctx, topics.Names()...)),
		must(adm.DescribeBrokerConfigs(ctx, 1))) {
		for _, c := range r.Configs {
			if c.Source != kmsg.ConfigSourceDefaultConfig && c.Source != kmsg.ConfigSourceStaticBrokerConfig {
				f.add("setting %s %s=%s", r.Name, c.Key, c.MaybeValue())
			}
		}
	}
	groups := kmsg.NewPtrListConfigResourcesRequest()
	groups.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeGroupConfig), int8(kmsg.ConfigResourceTypeClientMetrics)}
	for _, r := range must(groups.RequestWith(ctx, s.cl.SeedBrokers()[0])).ConfigResources {
		f.add("settings of %s", r.Name)
	}
}

func (s *testCluster) addRecordState(t kadm.TopicDetail, partition int32, from int64, f *stateLines) {
	fetched := s.fetch(t, partition, from)
	got, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from}, fetched,
		kgo.DefaultDecompressor(), nil)
	check(got.Err)
	for _, r := range got.Records {
		text := bytesText(r.Key) + " " + bytesText(r.Value)
		for _, h := range r.Headers {
			text += " " + h.Key + "=" + bytesText(h.Value)
		}
		f.add("record %s-%d@%d %s", t.Topic, partition, r.Offset, text)
	}
	if next < fetched.HighWatermark { // a fetch ends with its segment
		s.addRecordState(t, partition, next, f)
	} else if t.Topic == "pending" && fetched.LastStableOffset < fetched.HighWatermark {
		f.add("held back")
	}
}

func bytesText(b []byte) string {
	switch {
	case b == nil:
		return "null"
	case len(b) > 100:
		return fmt.Sprintf("(%d bytes, %x)", len(b), crc32.ChecksumIEEE(b))
	}
	return fmt.Sprintf("'%s'", b)
}

// changes returns what a command line has added (+) and removed (-), and stops the broker if its
// state has changed.
func (s *testCluster) changes() (changes []string) {
	after := s.state()
	for sign, pair := range map[string][2][]string{"+": {after, s.before}, "-": {s.before, after}} {
		for _, fact := range pair[0] {
			if !slices.Contains(pair[1], fact) {
				changes = append(changes, sign+fact)
			}
		}
	}
	if changes != nil {
		s.stop()
	}
	slices.Sort(changes)
	return changes
}
