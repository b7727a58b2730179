package upgrade

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// These tests let release 0.2.0 leave a problem behind, start the current build on its data, and
// follow the doctor's advice.

func releasedBroker(t *testing.T, settings ...string) (*proc.Cluster, *proc.Broker) {
	t.Helper()
	c := proc.NewCluster(t, 1, settings...)
	c.SetBinary(proc.ReleaseBinary(t, "0.2.0"))
	c.Broker(1).SetFlags("--bootstrap")
	return c, c.Broker(1)
}

// The markers of a committed transaction are lost, as in a power loss just after EndTxn.
func TestDoctorReportsTransactionsThatAReleaseLeftHanging(t *testing.T) {
	testkit.SlowParallel(t)
	c, b := releasedBroker(t, "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0")
	c.Start()
	c.MustKctl("topic", "create", "in", "out")
	e2ekit.Produce(t, e2ekit.Client(t, b.Addr), "in", 0, 1, 20)
	logs, before := filepath.Join(b.Data, "log"), t.TempDir()
	copyLogs := func() {
		testkit.Eventually(t, "the logs are copied", func() bool { // a temporary file can disappear meanwhile
			return os.RemoveAll(before) == nil && os.CopyFS(before, os.DirFS(logs)) == nil
		})
	}
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(b.Addr), kgo.TransactionalID("tx"), kgo.ConsumerGroup("g"),
		kgo.ConsumeTopics("in"), kgo.WithHooks(beforeEndTxn(copyLogs)))
	e2ekit.NoError(t, err)
	e2ekit.NoError(t, session.PollFetches(e2ekit.Within(t)).Err())
	e2ekit.NoError(t, session.Begin())
	e2ekit.Produce(t, session.Client(), "out", 0, 1, 20)
	if committed, err := session.End(e2ekit.Within(t), kgo.TryCommit); err != nil || !committed {
		t.Fatal(committed, err)
	}
	session.Close()
	proc.AwaitKctl(t, c, "CompleteCommit", "txn", "describe", "tx")
	b.Kill()
	e2ekit.NoError(t, os.RemoveAll(logs))
	e2ekit.NoError(t, os.CopyFS(logs, os.DirFS(before)))
	b.Start()

	// This build writes the markers itself while the metadata log has the decision. A snapshot of
	// the release drops it; recovering the quorum is the quick way to one.
	b.Stop()
	c.MustKctl("cluster", "recover", "--data", b.Data, "--yes")
	c.Upgrade()
	const only = "--only=hanging-transaction"
	c.AwaitHealth()
	doctor, _, status := c.Kctl("doctor", only)
	e2ekit.RequireText(t, doctor, "out-0", "__consumer_offsets-0", "the coordinator committed the transaction")
	if status != 10 || strings.Contains(doctor, "abort") {
		t.Errorf("status %d:\n%s", status, doctor)
	}
	if _, printedText, status := c.Kctl("txn", "abort", "--topic", "out", "--partition", "0", "--start-offset", "0", "--yes"); status == 0 {
		t.Fatal("an acknowledged commit was aborted:", printedText)
	}
	c.ApplyDoctorFix("hanging-transaction")
	if got := e2ekit.Read(t, b.Addr, "out", kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()); got[0].Attrs.IsControl() {
		t.Error("the committed record is not delivered")
	}
	admin := kadm.NewClient(e2ekit.Client(t, b.Addr))
	if got, err := groupoffsets.Fetch(e2ekit.Within(t), admin, "g"); err != nil || got["in"][0].At != 1 {
		t.Errorf("the group's offsets: %v, %v", got, err)
	}
}

// beforeEndTxn is called when a client has received the response to TxnOffsetCommit.
type beforeEndTxn func()

func (f beforeEndTxn) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == 28 {
		f()
	}
}

func TestDoctorReportsWhatAReleaseImportedAndStored(t *testing.T) {
	testkit.SlowParallel(t)
	logs := e2ekit.Unpack(t, e2ekit.KafkaLogsArchive)
	e2ekit.NoError(t, os.RemoveAll(filepath.Join(logs, "__cluster_metadata-0"))) // as with ZooKeeper
	c, b := releasedBroker(t, "log.dirs="+logs, "log.retention.ms=-1", "log.retention.bytes=1073741824",
		"log.cleaner.backoff.ms=6M")
	b.SetFlags("--bootstrap", "--import")
	c.Start()
	_, err := kadm.NewClient(e2ekit.Client(t, b.Addr)).CreateTopic(e2ekit.Within(t), 1, 1,
		map[string]*string{"max.message.bytes": new("0")}, "own")
	e2ekit.NoError(t, err)
	c.Upgrade()

	settings := proc.AwaitKctl(t, c, "topic own max.message.bytes", "doctor", "--only=setting-outdated")
	e2ekit.RequireText(t, settings, "broker 1 log.cleaner.backoff.ms")
	policies := proc.AwaitKctl(t, c, "an older version of Karst imported the topic", "doctor", "--only=policy-unknown", "-o", "wide")
	if !regexp.MustCompile(`policy-unknown +plain `).MatchString(policies) || strings.Contains(policies, " own ") {
		t.Errorf("want the imported topics only:\n%s", policies)
	}
	c.ApplyDoctorFix("policy-unknown")
	e2ekit.RequireText(t, c.MustKctl("config", "get", "topic", "plain", "retention.bytes"), "-1")
}
