package doctorfixes

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/proc"
)

func (s testCluster) client(more ...kgo.Opt) *kgo.Client {
	more = append(more, kgo.SeedBrokers(s.BootstrapServers()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	cl, err := kgo.NewClient(more...)
	s.must(err)
	s.t.Cleanup(cl.Close)
	return cl
}

// segments lists the segment files of partition 0 in any directory below root.
func (s testCluster) segments(root, topic string) []string {
	s.t.Helper()
	found, err := filepath.Glob(filepath.Join(root, "*", topic+"-0", "*.log"))
	if err != nil || len(found) == 0 {
		s.t.Fatalf("%s has no segment below %s: %v", topic, root, err)
	}
	return found
}

func TestOnlyReplicaIsRepaired(t *testing.T) {
	testkit.SlowParallel(t)
	root := oddDirectory(t)
	s := newCluster(t, 1)
	here, err := os.Getwd()
	s.must(err)
	relative, err := filepath.Rel(here, root)
	s.must(err)
	b := s.Broker(1)
	b.AddSettings("log.dirs=" + relative + "/1," + relative + "/2")
	b.Start()
	for _, topic := range []string{"-cut", "gone", "sound"} {
		s.kctl("topic create -- " + topic)
		s.write(topic, "a b")
	}
	b.Stop()
	cut := s.segments(root, "-cut")[0]
	whole, err := os.ReadFile(cut)
	s.must(err)
	s.must(os.Truncate(cut, int64(len(whole)-1)))
	s.must(os.RemoveAll(filepath.Dir(s.segments(root, "gone")[0])))
	b.Start()

	s.ApplyDoctorFixWith("log-damaged", func(f proc.Finding) {
		b.Stop()
		s.RunFixCommands(f)
		b.Start()
	})
	for topic, want := range map[string]string{"-cut": "a c", "gone": "c", "sound": "a b c"} {
		s.write(topic, "c")
		s.awaitRecords(topic, want)
	}
	s.ApplyDoctorFix("records-lost")
	s.awaitNoFindings()
}

func TestFutureTimestampsBlockRetention(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 1)
	s.kctl("topic create -p 2 -c retention.ms=1h -c message.timestamp.after.max.ms=30d -- -t")
	cl := s.client()
	produce := func(partition int32, value string, ahead time.Duration) error {
		r := &kgo.Record{Topic: "-t", Partition: partition, Value: []byte(value), Timestamp: time.Now().Add(ahead)}
		return cl.ProduceSync(t.Context(), r).FirstErr()
	}
	s.must(produce(1, "kept", 0))
	// The record's timestamp was two hours in the future when it was written, two hours ago.
	s.must(produce(0, "held", 0))
	s.backdate("-t")

	s.ApplyDoctorFix("retention-held")
	if err := produce(0, "refused", 2*time.Hour); err == nil {
		t.Error("the next record from the future was accepted")
	}
	s.awaitRecords("-t", "kept")
	s.awaitNoFindings()
}

// backdate makes the segments of partition 0 two hours old.
func (s testCluster) backdate(topic string) {
	s.t.Helper()
	b := s.Broker(1)
	b.Stop()
	then := time.Now().Add(-2 * time.Hour)
	for _, segment := range s.segments(b.Data, topic) {
		s.must(os.Chtimes(segment, then, then))
	}
	b.Start()
}

// produceV11 is a Produce request of a version that is too old to add its partition to a
// transaction.
type produceV11 struct{ *kmsg.ProduceRequest }

func (produceV11) MaxVersion() int16 { return 11 }

// leaveHangingTxn writes a record in a transaction that no coordinator knows about.
func (s testCluster) leaveHangingTxn(topic string, producer int64) {
	s.t.Helper()
	build := batch.NewBuilder(batch.BuilderOptions{HasProducer: true, ProducerID: producer, Transactional: true})
	s.must(build.Append(batch.Record{Key: []byte("k"), Value: []byte("open"), Timestamp: time.Now().UnixMilli()}))
	records, err := build.Build()
	s.must(err)
	resp, err := s.client().Broker(1).Request(s.t.Context(), produceV11{&kmsg.ProduceRequest{
		TransactionID: new("lost"), Acks: -1, TimeoutMillis: 60_000,
		Topics: []kmsg.ProduceRequestTopic{
			{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}},
		},
	}})
	s.must(err)
	s.must(kerr.ErrorForCode(resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode))
}

func TestHangingTransactionIsEnded(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, "transaction.partition.verification.enable=false")
	s.kctl("topic create -- -t")
	s.leaveHangingTxn("-t", 1)
	s.write("-t", "a")
	s.ApplyDoctorFix("hanging-transaction", "txn commit")
	s.awaitRecords("-t", "open a")

	// In a compacted topic, a hanging transaction also blocks the log cleaner, whose finding
	// suggests the same commands.
	s.kctl("topic create -c cleanup.policy=compact -c segment.ms=1 -- -table")
	s.leaveHangingTxn("-table", 2)
	testkit.Eventually(t, "the transaction's segment is closed", func() bool {
		return len(s.segments(s.Broker(1).Data, "-table")) > 1
	})
	s.backdate("-table")
	s.ApplyDoctorFixWith("retention-held", func(f proc.Finding) {
		f.Fix = s.MustShell(f.Commands()[0] + "; test $? = 10")
		s.RunFixCommands(f, "txn abort")
	})
	s.awaitRecords("-table", "")
	s.awaitNoFindings()
}

func TestAmbiguousSettingsOfAReleaseAreMadeExplicit(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 1, "log.cleaner.backoff.ms=6M")
	s.SetBinary(proc.ReleaseBinary(t, "0.2.0"))
	s.Start()
	s.kctl("topic create -c max.message.bytes=0 -c retention.ms=0 -c retention.bytes=0 -- -t")
	s.kctl("config set broker default log.retention.ms=0 log.retention.bytes=0 max.connections.per.ip=0")
	s.kctl("config set broker 1 message.max.bytes=0")
	s.kctl("topic create plain")
	s.write("-t", "a")
	s.write("plain", "a")
	s.Upgrade()

	s.ApplyDoctorFixWith("setting-outdated", func(f proc.Finding) {
		if f.Subject == "broker 1 log.cleaner.backoff.ms" {
			s.requireText(f.Fix, "6m")
			s.restart(1, "log.cleaner.backoff.ms=6m")
		} else {
			s.RunFixCommands(f)
		}
	})
	for _, topic := range []string{"-t", "plain"} {
		s.write(topic, "b")
		s.awaitRecords(topic, "a b")
	}
	s.awaitNoFindings("data-readable") // the release made the files
}
