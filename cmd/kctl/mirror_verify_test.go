package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// startSecuredPair starts a source cluster and a destination cluster, both with an authorizer.
func startSecuredPair(t *testing.T) (source, here securedBroker) {
	source = startSecured(t, filepath.Join(t.TempDir(), "certs"))
	here = startSecured(t, filepath.Join(t.TempDir(), "certs"), "mirror.metadata.refresh.interval.ms=100")
	source.expect("topic create orders", 0)
	source.fill("orders", "v", 20)
	return source, here
}

func TestMirrorVerifyComparesMoreThanRecords(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	source, here := startSecuredPair(t)
	for _, group := range []string{"deleted", "rewound"} {
		source.commit(group, "orders", 10)
	}
	source.expect("acl create --allow bob --op read --topic orders", 0)
	source.expect("quota set --user bob produce=1000", 0)
	source.expect("config set group jobs share.auto.offset.reset=earliest", 0)
	here.expect("acl create --allow local --op read --topic other", 0)
	here.awaitStatus("mirror create old --from "+source.addr, 0, "orders")
	const patiently = "mirror verify old --wait 2m"
	here.expect(patiently, 0, "identical in both clusters: 20 records", "User:local.* exists only in this cluster",
		"no difference in topic settings, group offsets, group settings, ACLs, quotas")

	here.expect("mirror pause old", 0)
	here.commit("own", "orders", 3)
	source.expect("group delete deleted --yes", 0)
	source.commit("rewound", "orders", 4)
	source.commit("new", "orders", 6)
	source.expect("acl delete --principal bob --yes", 0)
	source.expect("acl create --allow eve --op read --topic orders", 0)
	source.expect("quota set --user bob produce=2000", 0)
	source.expect("config set group jobs share.auto.offset.reset=latest", 0)
	source.expect("topic alter orders -c segment.ms=77777", 0)
	here.expect("mirror verify old --wait 0s", exit.Unhealthy,
		"differs from the source in topic settings, group offsets, group settings, ACLs, quotas",
		`"deleted" in orders-0 has no offset on the source and offset 10 in this cluster, although`,
		`"rewound" in orders-0 has offset 4 on the source and offset 10 in this cluster`,
		`"new" in orders-0 has offset 6 on the source and no offset in this cluster`,
		`"own" in orders-0 has no offset on the source and offset 3 in this cluster; the mirror does not delete this offset`,
		`User:bob[^;]* still exists in this cluster`, `User:eve[^;]* exists on the source, but not in this cluster`, "value 2000 exists on the source",
		`share.auto.offset.reset of group "jobs" is latest`, "segment.ms is 77777")

	here.expect("mirror resume old", 0)
	source.expect("topic create later", 0)
	stop := make(chan struct{})
	var consumer sync.WaitGroup
	consumer.Go(func() {
		for offset := int64(0); ; offset++ {
			select {
			case <-stop:
				return
			default:
				source.fill("orders", "v", 1)
				source.commit("busy", "orders", offset)
			}
		}
	})
	here.expect(patiently+" -o jsonl", 0, `"topic":"later"`, `"subject":"records"`, "!different", "!unknown")
	close(stop)
	consumer.Wait()

	here.expect("mirror cutover old", 0)
	here.expect("group delete new --yes", 0)
	here.commit("rewound", "orders", 1)
	here.expect("acl delete --principal eve --yes", 0)
	here.expect("topic alter orders -c segment.ms=88888", 0)
	here.expect("topic trim orders --before-offset 5 --yes", 0)
	here.expect("topic delete later --yes", 0)
	changes := []string{`"new" in orders-0`, `"rewound" in orders-0`, "User:eve", "segment.ms is 77777"}
	here.expect("mirror verify old --wait 0s", 0, changes...)
	const trim = "topic trim orders --before-offset 0:5"
	here.expect("mirror back old --dry-run", 0, append(changes, "later was deleted from this cluster", trim, "!User:local")...)
	source.expect(trim+" --yes", 0)
	here.expect("mirror back old", 0, "!topic trim")
}

// A mirrored group offset is capped at the end of the mirrored records, and must advance when the
// remaining records arrive.
func TestMirrorVerifyWaitsForOffsetsAheadOfMirroredRecords(t *testing.T) {
	testkit.SlowParallel(t)
	m := startMirrorPair(t, karsttest.Topic("orders", 1))
	m.create("")
	m.expect("config set broker default mirror.replication.throttled.rate=200000", 0)
	m.source.fill("orders", strings.Repeat("v", 900_000), 1) // takes several seconds at the throttled rate
	m.awaitEnd("orders", 1)
	m.source.fill("orders", "v", 3)
	m.source.commit("billing", "orders", 4)
	m.awaitStatus("group export billing", 0, "orders")
	m.expect("mirror verify old --wait 2m", 0, "!the end of the copied records")
	m.expect("group export billing -o csv", 0, ",orders,0,4,")
}

func TestMirrorVerifyReportsMissingPermissions(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	source, here := startSecuredPair(t)
	source.commit("billing", "orders", 7)
	source.expect("user create copier --password-file "+source.file("secret"), 0)
	source.expect("acl create --allow copier --op read --op describe-configs --topic orders", 0)
	here.awaitStatus("mirror create old -c groups.include=billing --from "+source.addr, 0, "orders")
	verify := "mirror verify old --mirror-config " + here.file(strings.Join([]string{
		"bootstrap.servers=" + source.broker.Addr("SASL_PLAINTEXT"), "security.protocol=SASL_PLAINTEXT",
		"sasl.mechanism=SCRAM-SHA-256", "sasl.username=copier", "sasl.password=secret",
	}, "\n"))
	here.expect(verify+" --wait 0s", exit.PreconditionFailed, `group "billing"; the source user does not have Describe on the group`)

	source.expect("acl create --allow copier --op describe --group billing", 0)
	here.expect(verify+" --wait 2m", 0, "identical in both clusters: 20 records",
		"no difference in topic settings, group offsets\n", "only partly compared: group settings, ACLs, quotas",
		"unknown .*the ACLs; the source user does not have Describe on the cluster")
}

func TestMirrorVerifyFindsRecordsDeletedOnlyByDestinationRetention(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	source := startSecured(t, filepath.Join(t.TempDir(), "certs"))
	here := startSecured(t, filepath.Join(t.TempDir(), "certs"), "log.retention.check.interval.ms=100")
	source.expect("topic create ledger -c retention.ms=-1", 0)
	source.fill("ledger", "v", 5)
	here.awaitStatus("mirror create old -c topic.properties.exclude=retention.* --from "+source.addr, 0, "ledger")
	here.expect("mirror verify old --wait 2m", 0, "identical in both clusters: 5 records")
	here.expect("topic alter ledger -c retention.ms=1", 0)
	here.awaitStatus("mirror verify old --wait 0s", exit.Unhealthy, "the destination is missing offset 4", "the mirror does not change it")
}

// writeKeys writes records in the form key=value, or tombstones in the form key.
func (w harness) writeKeys(topic string, words ...string) {
	w.Helper()
	for _, word := range words {
		key, value, hasValue := strings.Cut(word, "=")
		r := &kgo.Record{Topic: topic, Key: []byte(key)}
		if hasValue {
			r.Value = []byte(value)
		}
		w.waitUntil("a write to "+topic+" succeeds", func() bool { return w.cl.ProduceSync(w.Context(), r).FirstErr() == nil })
	}
}

// TestMirrorFailbackThenSecondMigration starts a failback after a tombstone has expired, cancels
// it, and finally repeats the migration with the steps in docs/migration.md.
func TestMirrorFailbackThenSecondMigration(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	source := newHarness(t, karsttest.Start(t, withFastGroups()...).Bootstrap()[0])
	here := newHarness(t, karsttest.Start(t, withFastGroups(karsttest.Setting("log.cleaner.backoff.ms", "100"),
		karsttest.Setting("mirror.metadata.refresh.interval.ms", "100"))...).Bootstrap()[0])
	source.expect("topic create table -c cleanup.policy=compact", 0)
	source.expect("topic create orders", 0)
	source.expect("topic create forgotten", 0)
	source.writeKeys("table", "gone=secret", "stays=1")
	source.writeKeys("orders", "k=a", "k=b")
	create := "mirror create old --from " + source.addr
	here.awaitStatus(create, 0, "table")
	here.expect("mirror cutover old", 0)

	here.writeKeys("forgotten", "k=sent")
	here.writeKeys("orders", "k=c", "k=d")
	here.commit("app", "orders", 4)
	here.expect("topic alter table -c delete.retention.ms=1 -c segment.ms=1 -c min.cleanable.dirty.ratio=0.01", 0)
	here.writeKeys("table", "gone")
	here.waitUntil("compaction has removed the tombstone", func() bool {
		here.writeKeys("table", "stays=2")
		return !strings.Contains(here.expect("consume table -s start --exit -o jsonl", 0), "gone")
	})
	here.expect("topic alter table -c delete.retention.ms=7d -c min.compaction.lag.ms=7d", 0)
	here.expect("mirror back old --dry-run", 0, "would recreate 1 tombstone")
	here.expect("mirror back old", 0, "recreated 1 tombstone")
	source.expect("consume table -s 2 --exit -o jsonl", 0, `"key":"gone",.*"value":null`)

	here.expect("mirror back old --cancel", 0)
	source.writeKeys("forgotten", "k=late")
	here.awaitOutput("mirror status old", "forgotten has received new writes (1 offset)")
	here.expect("mirror status old", 0, "!table has received", "!orders has received")
	here.expect("mirror back old --topics table,orders", 0)

	source.writeKeys("orders", "k=e")
	source.commit("app", "orders", 3)
	here.expect("mirror delete old --yes", 0)
	here.expect(create, 0)
	here.waitUntil("every partition with records from after the cut-over has failed", func() bool {
		return strings.Count(here.expect("mirror status old", 0), "\nfailed:") == 3
	})
	here.expect("mirror recover old --yes", 0)
	here.expect("mirror status old --wait --timeout 2m", 0)
	here.expect("mirror verify old --wait 2m", 0, "identical in both clusters")
	here.expect("mirror cutover old", 0)
	here.expect("consume orders -s start --exit -o value", 0, "^a\nb\nc\nd\ne\n")
	here.assertOffsets("app", "3")
}

func TestGroupTestedOnMirrorTopicSkipsNoRecords(t *testing.T) {
	testkit.SlowParallel(t)
	source, here := startSecuredPair(t)
	source.expect("topic create clicks -p 2", 0)
	source.fill("clicks", "v", 5, 5)
	source.commit("app", "orders", 4)
	source.commit("app", "clicks", 2)
	here.awaitStatus("mirror create old --from "+source.addr, 0, "orders")
	here.expect("mirror verify old --wait 2m", 0)
	here.commit("app", "orders", 20)
	here.commit("app", "clicks", 2, 5) // the source has no offset in the second partition
	here.expect("mirror cutover old --no-wait", 0)
	for _, topic := range []string{"clicks", "orders"} {
		advice := "group delete-offsets app --topic " + topic + " --yes"
		here.waitUntil("the cut-over waits with its advice", func() bool {
			return regexp.MustCompile("waiting:.*" + advice).MatchString(here.expect("mirror status old", 0))
		})
		here.expect("mirror verify old --wait 0s", exit.Unhealthy, advice)
		here.expect(advice, 0)
	}
	here.expect("mirror cutover old", 0)
	here.expect("group export app -o csv", 0, ",orders,0,4,", ",clicks,0,2,", "!,clicks,1,5,")
}
