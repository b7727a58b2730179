package kafkaimport_test

import (
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

const (
	ofTopic  = metadata.ResourceTopic
	ofBroker = metadata.ResourceBroker
	keepsAll = "delete -1 -1"
)

func TestCleanupPolicyMatchesKafkaOrRetainsEverything(t *testing.T) {
	testkit.Slow(t)
	own := func(s ...string) func(*kafka) { return func(k *kafka) { k.set(ofTopic, "t", s...) } }
	for name, c := range map[string]struct {
		kafka   func(*kafka)
		static  []string
		want    string
		unknown bool
	}{
		"own retention":             {kafka: own("retention.ms=5000"), want: "delete 5000 -1"},
		"own compaction":            {kafka: own("cleanup.policy=compact"), want: "compact 604800000 -1"},
		"static settings given":     {kafka: own(), static: []string{"log.retention.hours=1"}, want: "delete 3600000 -1"},
		"static settings not given": {kafka: own(), want: keepsAll, unknown: true},
		"half of a policy":          {kafka: own("cleanup.policy=compact,delete"), want: keepsAll, unknown: true},
		"a refused setting": {
			kafka: own("cleanup.policy=compact", "min.compaction.lag.ms=soon"), want: keepsAll, unknown: true,
		},
		"cluster default": {
			kafka:  func(k *kafka) { k.set(ofBroker, "", "log.retention.ms=-1", "log.retention.bytes=7000") },
			static: []string{"log.retention.hours=1"}, want: "delete -1 7000",
		},
		"setting of this broker": {kafka: func(k *kafka) {
			k.set(ofBroker, "", "log.retention.ms=1")
			k.set(ofBroker, "1", "log.retention.ms=9000", "log.cleanup.policy=compact")
			k.set(ofBroker, "2", "log.retention.ms=2")
		}, want: "compact 9000 -1"},
		"the cleaner disproves the default": {kafka: func(k *kafka) {
			k.set(ofTopic, "t", "retention.ms=5000")
			k.write(files.CleanerOffsetFile, "0\n1\nt 0 0\n")
		}, want: keepsAll, unknown: true},
		"ZooKeeper": {kafka: (*kafka).zooKeeper, static: []string{"log.retention.hours=1"}, want: keepsAll, unknown: true},
		"unreadable metadata": {kafka: func(k *kafka) {
			k.set(ofTopic, "t", "retention.ms=5000")
			k.meta(batch.Record{Value: []byte("?")})
		}, want: keepsAll, unknown: true},
		"metadata from before the last start": {kafka: func(k *kafka) {
			k.set(ofTopic, "t", "retention.ms=5000")
			k.write(".kafka_cleanshutdown", `{"version":0,"brokerEpoch":500}`)
		}, want: keepsAll, unknown: true},
		"metadata from before a return to ZooKeeper": {kafka: func(k *kafka) {
			k.set(ofTopic, "t", "retention.ms=5000")
			k.write("meta.properties", "version=0\nbroker.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n")
		}, want: keepsAll, unknown: true},
		"metadata of an earlier topic of that name": {kafka: func(k *kafka) {
			k.set(ofTopic, "t", "retention.ms=5000")
			k.write("t-0/partition.metadata", "version: 0\ntopic_id: OVz3UowMR8u_lC0Ktg94OQ\n")
		}, want: keepsAll, unknown: true},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKafka(t)
			k.topic("t")
			c.kafka(k)
			if c.unknown {
				requireContains(t, k.dryRunOutput(c.static...), "cleanup.policy or retention.ms: t")
			}
			b := k.start(t.TempDir(), c.static...)
			got, unknown := b.settings("t", "cleanup.policy", "retention.ms", "retention.bytes"), b.unknown()
			if got != c.want || (unknown == "[{t true}]") != c.unknown {
				t.Errorf("policy %s, want %s; unknown: %s", got, c.want, unknown)
			}
		})
	}
}

func TestRetentionSkipsTopicsWithUnknownPolicyUntilItIsSet(t *testing.T) {
	k, data := newKafka(t), t.TempDir()
	for _, topic := range []string{"forever", "short"} {
		k.topic(topic)
		k.produce(topic+"-0", from(0), "old")
	}
	k.stop()
	k.zooKeeper()
	b := k.start(data)
	b.set("short", "retention.ms", "1000")
	testkit.Eventually(t, "retention has run", func() bool {
		starts, err := b.adm.ListStartOffsets(b.within(), "short")
		return err == nil && starts["short"][0].Offset == 1
	})
	b.stop()
	if m, err := files.ReadMetaProperties(vfs.OS(), k.dir); err != nil || m.Version != 0 {
		t.Errorf("Kafka with ZooKeeper would not start on %+v: %v", m, err)
	}
	b = k.start(data)
	b.expect("forever", "old")
	b.set("forever", "segment.ms", "100000")
	requireContains(t, b.unknown(), "[{forever true}]")
	b.set("forever", "retention.ms", "-1")
	requireContains(t, b.unknown(), "[]")
}

func TestDynamicDefaultsAreImportedOrReported(t *testing.T) {
	k := newKafka(t)
	k.topic("t")
	k.set(ofBroker, "", "message.max.bytes=5000000", "min.insync.replicas=2", "leader.replication.throttled.rate=5")
	k.set(ofBroker, "1", "listener.name.x.ssl.key.password=secret")
	requireContains(t, k.dryRunOutput(), "leader.replication.throttled.rate, listener.name.x.ssl.key.password", "!secret")
	b := k.start(t.TempDir())
	requireContains(t, b.settings("t", "max.message.bytes", "min.insync.replicas"), "5000000 2")
	b.produce("t", "one replica is enough for a partition that has only one")
}

// The earlier release left no state and no mark, and gave the topics no settings.
func TestStartupReportsTopicsImportedByEarlierRelease(t *testing.T) {
	k, data := newKafka(t), t.TempDir()
	k.topic("old")
	k.zooKeeper()
	b := k.start(data)
	var unset []kadm.AlterConfig
	for _, name := range []string{"cleanup.policy", "retention.ms", "retention.bytes"} {
		unset = append(unset, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
	}
	_, err := b.adm.AlterTopicConfigs(b.within(), unset, "old")
	b.must(err)
	_, err = b.adm.CreateTopic(b.within(), 1, 1, nil, "new")
	b.must(err)
	b.stop()
	k.must(os.Remove(data + "/import.json"))
	b = k.start(data)
	requireContains(t, b.unknown(), "[{old false}]")
	requireContains(t, b.settings("old", "retention.ms"), "604800000")
	b.set("old", "cleanup.policy", "compact")
	requireContains(t, b.unknown(), "[]")
}

func TestImportKeepsRecordsThatKafkaRetained(t *testing.T) {
	const week, held = "log.retention.hours=168", "immediately delete 3 records of topic t "
	written := time.Now().AddDate(-1, 0, 0)
	// stoppedAfter makes a log of two segments, with two records and one.
	stoppedAfter := func(d time.Duration) *kafka {
		k := newKafka(t)
		k.topic("t")
		k.produce("t-0", batch.BuilderOptions{}, "a", "b")
		k.write("t-0/00000000000000000000.timeindex",
			string(files.EncodeTimeIndex(nil, []files.TimeIndexEntry{{Timestamp: written.UnixMilli(), Rel: 1}})))
		k.write("t-0/00000000000000000002.log", "")
		k.produce("t-0", batch.BuilderOptions{}, "c")
		k.topic("short")
		k.set(ofTopic, "short", "retention.ms=1000")
		k.produce("short-0", batch.BuilderOptions{}, "a")
		noOp := record(20, noTags)
		noOp.Timestamp = written.Add(d).UnixMilli()
		k.meta(noOp)
		k.stop()
		return k
	}
	aged := stoppedAfter(167 * time.Hour)
	requireContains(t, aged.dryRunOutput(week), "!immediately", "!unknown")
	requireContains(t, aged.dryRunOutput(week, "log.retention.bytes=10"), "immediately delete 2 records of topic t ")
	requireContains(t, aged.dryRunOutput(week, "log.retention.bytes=100"), "!immediately")

	k, data := stoppedAfter(169*time.Hour), t.TempDir()
	requireContains(t, k.dryRunOutput(week), held, "!of short", "-c cleanup.policy=delete -c retention.ms=604800000")
	requireContains(t, k.dryRunOutput(week, "log.retention.check.interval.ms=2h"), "!immediately")
	requireContains(t, k.dryRunOutput(week, "log.cleanup.policy=compact"), "!immediately")
	requireContains(t, k.dryRunOutput("log.retention.ms=9223372036854775807"), "!immediately")
	b := k.start(data, week)
	awaitStart := func(topic string, offset int64) {
		testkit.Eventually(t, "retention has run", func() bool {
			starts, err := b.adm.ListStartOffsets(b.within(), topic)
			return err == nil && starts[topic][0].Offset == offset
		})
	}
	awaitStart("short", 1)
	b.stop()
	b = k.start(data, week)
	requireContains(t, b.unknown(), "[{t true}]")
	b.expect("t", "a b c")
	b.set("t", "retention.ms", "604800000")
	awaitStart("t", 3)
}
