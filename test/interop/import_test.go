package interop

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/testkit/backdate"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/proc"
)

// A Kafka broker that is in use is stopped, and imported with its own server.properties. Its
// clients continue. Then Kafka is restarted on the directory, and Karst imports it a second time.
// The steps are those of docs/migration.md.
func TestMigrationFromKafkaAndBack(t *testing.T) {
	for name, release := range map[string]string{"KRaft": kafka4, "ZooKeeper": kafka3} {
		t.Run(name, func(t *testing.T) {
			m := &importMigration{realKafka: newRealKafka(t, release), want: map[string]string{}}
			for _, step := range []func(){m.useKafka, m.importIt, m.continueOnKarst, m.cleanUp, m.rollBackToKafka, m.importAgain} {
				step()
				if t.Failed() {
					return
				}
			}
		})
	}
}

type importMigration struct {
	*realKafka
	karst *proc.Broker
	// These clients of the user alice keep running across the switch from Kafka to Karst.
	producer, consumer, continued *kgo.Client
	want                          map[string]string // the committed values of each topic
}

func (m *importMigration) admin() *kadm.Client { return kadm.NewClient(m.client(m.plain)) }

func (m *importMigration) alice(opts ...kgo.Opt) *kgo.Client {
	return m.client(m.sasl, append(opts, kgo.SASL(scram.Auth{User: "alice", Pass: "secret"}.AsSha256Mechanism()))...)
}

func (m *importMigration) kctl(args ...string) string {
	flag := "-b"
	if strings.HasPrefix(args[0], "kafka-") {
		flag = "--bootstrap-server"
	}
	return run(m.t, nil, kctl(m.t), append(args, flag, m.plain)...)
}

// send writes a record that is a month old.
func (m *importMigration) send(cl *kgo.Client, topic, value string) {
	m.t.Helper()
	r := &kgo.Record{Topic: topic, Key: []byte("key"), Value: []byte(value), Timestamp: time.Now().AddDate(0, -1, 0)}
	m.must(cl.ProduceSync(m.within(), r).FirstErr())
}

// add sends a record that must be readable in the end.
func (m *importMigration) add(cl *kgo.Client, topic, value string) {
	m.t.Helper()
	m.send(cl, topic, value)
	m.want[topic] = strings.TrimSpace(m.want[topic] + " " + value)
}

func (m *importMigration) begin(id string, timeout time.Duration) *kgo.Client {
	cl := m.alice(kgo.TransactionalID(id), kgo.TransactionTimeout(timeout))
	m.must(cl.BeginTransaction())
	return cl
}

// poll reads up to the last value of want.
func poll(ctx context.Context, cl *kgo.Client, want string) error {
	var got []string
	for ctx.Err() == nil && (len(got) == 0 || !strings.HasSuffix(want, got[len(got)-1])) {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if strings.Join(got, " ") != want {
		return fmt.Errorf("read %q, want %q", got, want)
	}
	return nil
}

func (m *importMigration) read(ctx context.Context, topic string) error {
	cl := m.alice(kgo.ConsumeTopics(topic))
	defer cl.Close()
	return poll(ctx, cl, m.want[topic])
}

// check compares every topic, and the offsets of the groups.
func (m *importMigration) check(offsets string) {
	m.t.Helper()
	for topic := range m.want {
		if err := m.read(m.within(), topic); err != nil {
			m.t.Fatalf("%s: %v", topic, err)
		}
	}
	adm := m.admin()
	retryUntilDone(m.t, "offsets", func(ctx context.Context) error {
		var got []int64
		for _, group := range []string{"app", "continued", "abandoned"} {
			at := int64(-1)
			committed, err := adm.FetchOffsets(kadm.RequireStable(ctx), group)
			if err := errors.Join(err, committed.Error()); err != nil {
				return err
			}
			if o, ok := committed.Lookup("orders", 0); ok {
				at = o.At
			}
			got = append(got, at)
		}
		if fmt.Sprint(got) != offsets {
			return fmt.Errorf("%v, want %s", got, offsets)
		}
		return nil
	})
}

func (m *importMigration) createAlice() {
	m.kctl("kafka-configs", "--alter", "--entity-type", "users", "--entity-name", "alice", "--add-config", "SCRAM-SHA-256=[password=secret]")
	for _, builder := range []*kadm.ACLBuilder{
		kadm.NewACLs().Topics("*").Groups("*").TransactionalIDs("*").Allow("User:alice"),
		kadm.NewACLs().Topics("secret").Deny("User:alice"),
	} {
		_, err := m.admin().CreateACLs(m.within(), builder.ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll))
		m.must(err)
	}
	retryUntilDone(m.t, "alice has her rights", func(ctx context.Context) error {
		cl := m.alice()
		defer cl.Close()
		topics, err := kadm.NewClient(cl).ListTopics(ctx)
		if err == nil && (!topics.Has("orders") || topics.Has("secret")) {
			return fmt.Errorf("she sees %v", topics.Names())
		}
		return err
	})
}

// commitOffset adds an offset to a client's open transaction, for the group with the name of its id.
func (m *importMigration) commitOffset(cl *kgo.Client, id string) {
	producer, epoch, err := cl.ProducerID(m.within())
	m.must(err)
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.TxnOffsetCommit), 3)
	raw := m.alice(kgo.MaxVersions(versions))
	defer raw.Close()
	added, err := (&kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: producer, ProducerEpoch: epoch, Group: id}).
		RequestWith(m.within(), raw)
	m.must(err)
	m.must(kerr.ErrorForCode(added.ErrorCode))
	done, err := (&kmsg.TxnOffsetCommitRequest{
		TransactionalID: id, ProducerID: producer, ProducerEpoch: epoch, Group: id, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: "orders", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1}},
		}},
	}).RequestWith(m.within(), raw)
	m.must(err)
	m.must(kerr.ErrorForCode(done.Topics[0].Partitions[0].ErrorCode))
}

func (m *importMigration) useKafka() {
	m.start()
	m.kctl("kafka-configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", "log.retention.ms=-1")
	for topic, configs := range map[string]map[string]*string{
		"orders": nil, "ledger": nil, "secret": nil, "payments": nil, "decided": nil, "abandoned": nil,
		"table": {"cleanup.policy": new("compact"), "min.cleanable.dirty.ratio": new("0")}, "short": {"retention.ms": new("60000")},
	} {
		_, err := m.admin().CreateTopic(m.within(), 1, 1, configs, topic)
		m.must(err)
	}
	m.createAlice()
	m.producer, m.consumer = m.alice(), m.alice(kgo.ConsumeTopics("orders"), kgo.ConsumerGroup("app"), kgo.DisableAutoCommit())
	m.add(m.producer, "orders", "o1")
	m.add(m.producer, "ledger", "l1")
	m.send(m.producer, "short", "s1")
	m.send(m.producer, "table", "t1")
	m.add(m.producer, "table", "t2")
	m.must(poll(m.within(), m.consumer, "o1"))
	m.must(m.consumer.CommitUncommittedOffsets(m.within()))

	m.continued = m.begin("continued", 10*time.Minute)
	m.send(m.continued, "payments", "aborted")
	m.must(m.continued.EndTransaction(m.within(), kgo.TryAbort))
	m.must(m.continued.BeginTransaction())
	m.add(m.continued, "payments", "p1")
	m.commitOffset(m.continued, "continued")
	m.leaveDecided()
	abandoned := m.begin("abandoned", 15*time.Second)
	m.send(abandoned, "abandoned", "aborted")
	m.commitOffset(abandoned, "abandoned")

	if out, err := exec.Command(kctl(m.t), "storage", "import", "--dry-run", m.dir).CombinedOutput(); err == nil ||
		!strings.Contains(string(out), "stop Kafka first") {
		m.t.Errorf("an import of a running Kafka: %s", out)
	}
	m.stop()
}

// leaveDecided commits a transaction whose marker Kafka cannot write, because it is above the topic's size limit.
func (m *importMigration) leaveDecided() {
	cl := m.begin("decided", 10*time.Minute)
	m.add(cl, "decided", "d1")
	m.kctl("topic", "alter", "decided", "-c", "max.message.bytes=64")
	retryUntilDone(m.t, "the limit is in force", func(ctx context.Context) error {
		probe := m.alice()
		defer probe.Close()
		err := probe.ProduceSync(ctx, &kgo.Record{Topic: "decided", Value: []byte("probe")}).FirstErr()
		if err == nil {
			m.want["decided"] += " probe"
		}
		if !errors.Is(err, kerr.MessageTooLarge) {
			return fmt.Errorf("a record gets %v", err)
		}
		return nil
	})
	m.must(cl.EndTransaction(m.within(), kgo.TryCommit))
}

func (m *importMigration) karstArgs() []string {
	return []string{
		"--config", m.config, "--import", "--http-addr", "", "--set", "log.retention.check.interval.ms=200",
		"--set", "log.cleaner.backoff.ms=200", "--set", "transaction.abort.timed.out.transaction.cleanup.interval.ms=500",
	}
}

func (m *importMigration) startKarst(args ...string) {
	m.karst = serveOn(m.t, m.plain, append(m.karstArgs(), args...)...)
	if m.zooKeeper != "" && len(args) == 0 {
		m.createAlice()
	}
}

func (m *importMigration) importIt() {
	out, err := exec.Command(kctl(m.t), "storage", "import", "--dry-run", "--config", m.config, m.dir).CombinedOutput()
	printed := string(out)
	if err != nil || !strings.Contains(printed, "that Kafka recorded: decided") ||
		strings.Contains(printed, "is unknown") != (m.zooKeeper != "") {
		m.t.Fatalf("%v: %s", err, printed)
	}
	m.startKarst()
	if m.zooKeeper == "" {
		return
	}
	if found := m.doctor(); !strings.Contains(found, "ledger") {
		m.t.Errorf("doctor does not name a topic without a policy: %s", found)
	}
	m.kctl("topic", "alter", "table", "-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=0")
	m.kctl("topic", "alter", "short", "-c", "retention.ms=60000")
}

func (m *importMigration) doctor() string {
	out, _ := exec.Command(kctl(m.t), "doctor", "-b", m.plain).CombinedOutput() // findings make the exit status nonzero
	return string(out)
}

func (m *importMigration) continueOnKarst() {
	m.add(m.producer, "orders", "o2")
	m.add(m.alice(), "orders", "o3") // its first batch has the sequence of Kafka's first producer
	m.must(poll(m.within(), m.consumer, "o2 o3"))
	retryUntilDone(m.t, "the member commits", m.consumer.CommitUncommittedOffsets)
	m.consumer.Close()

	m.add(m.continued, "payments", "p2")
	m.must(m.continued.EndTransaction(m.within(), kgo.TryCommit))
	for _, value := range []string{"p3", "p4"} {
		m.must(m.continued.BeginTransaction())
		m.add(m.continued, "payments", value)
		m.must(m.continued.EndTransaction(m.within(), kgo.TryCommit))
	}
	m.add(m.producer, "abandoned", "a1")
	if err := m.alice().ProduceSync(m.within(), &kgo.Record{Topic: "secret"}).FirstErr(); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		m.t.Errorf("alice writes to a denied topic: %v", err)
	}
}

// cleanUp waits until retention and compaction have run, which must leave the other topics alone.
func (m *importMigration) cleanUp() {
	m.kctl("topic", "alter", "table", "-c", "max.compaction.lag.ms=1")
	adm := m.admin()
	retryUntilDone(m.t, "retention and compaction", func(ctx context.Context) error {
		m.must(backdate.SegmentsPastGracePeriod(vfs.OS(), m.dir))
		starts, err := adm.ListStartOffsets(ctx, "short")
		if err == nil && starts["short"][0].Offset != 1 {
			return errors.New("short has its old record")
		}
		return errors.Join(err, m.read(ctx, "table"))
	})
	m.check("[3 1 -1]")
}

func (m *importMigration) rollBackToKafka() {
	// Each restart raises Karst's leader epochs further above Kafka's.
	data := m.karst.Data
	for _, value := range []string{"o4", "o5"} {
		stop(m.t, m.karst)
		m.startKarst("--data", data)
		m.add(m.producer, "orders", value)
	}
	m.javaMember("o4 o5")
	stop(m.t, m.karst)

	m.start()
	m.check("[5 1 -1]")
	m.add(m.alice(), "orders", "o6")
	again := m.begin("continued", time.Minute)
	m.add(again, "payments", "p5")
	m.must(again.EndTransaction(m.within(), kgo.TryCommit))
	// The committed offsets have Karst's leader epochs, for which a Java consumer would wait forever.
	run(m.t, nil, "java", javaArgs(tool(m.t, "KAFKA_JARS"), "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
		"--bootstrap-server", m.plain, "--reset-offsets", "--all-groups", "--all-topics", "--to-current", "--execute")...)
	m.javaMember("o6")
	m.check("[6 1 -1]")
	m.stop()

	out, err := exec.CommandContext(m.within(), kctl(m.t), append([]string{"serve", "--data", data}, m.karstArgs()...)...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "is outdated") {
		m.t.Errorf("a start with the old metadata: %v: %s", err, out)
	}
}

// javaMember resumes consuming in the group "app" with Kafka's own client, which checks leader
// epochs.
func (m *importMigration) javaMember(want string) {
	got := run(m.t, nil, "java", javaArgs(tool(m.t, "KAFKA_JARS"), "org.apache.kafka.tools.consumer.ConsoleConsumer",
		"--bootstrap-server", m.plain, "--group", "app", "--topic", "orders", "--timeout-ms", "30000",
		"--max-messages", fmt.Sprint(len(strings.Fields(want))))...)
	if strings.Join(lines(got), " ") != want {
		m.t.Errorf("the Java consumer read %q, want %s", got, want)
	}
}

func (m *importMigration) importAgain() {
	m.startKarst()
	m.add(m.alice(), "orders", "o7")
	m.check("[6 1 -1]")
	stop(m.t, m.karst)
	run(m.t, nil, kctl(m.t), "storage", "verify", "--deep", m.dir)
}
