package archive_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestUndeleteAfterAllBrokersWereKilledAndOneStaysDown(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 3)
	s.CreateTopic("orders", 3, "max.message.bytes=5000", "retention.ms=-1")
	s.fill("orders", 0, 0, 60)
	s.fill("orders", 1, 0, 10)
	s.dropBelow("orders", 0, 27) // inside a batch
	s.commitOffset("billing", "orders", 42)
	s.consumeInShareGroup("workers", "orders", 43)
	s.dropTopic("orders")
	s.wantOffset("billing", "orders", -1)
	s.Kill(s.Brokers...)
	s.StartBrokers(s.Brokers[1:]...)

	listed := s.deletedTopics().Topics[0]
	if left := time.Until(time.UnixMilli(listed.ExpiresMs)); listed.Partitions != 3 || listed.Replicas != 3 ||
		listed.Bytes < 70*200 || listed.Incomplete != 0 || left < 23*time.Hour || left > 25*time.Hour {
		t.Errorf("the topic is listed as %+v", listed)
	}
	plan := s.undelete(undeleteOf("orders"))
	if !slices.Equal(plan.Groups, []string{"billing", "workers"}) {
		t.Errorf("the groups are %q", plan.Groups)
	}
	s.checkFilled("orders", 0, 27, 60)
	s.checkFilled("orders", 1, 0, 10)
	s.wantOffset("billing", "orders", 42)
	if got := s.settingOf("orders", "max.message.bytes"); got != "5000" {
		t.Errorf("max.message.bytes is %s", got)
	}
	s.fill("orders", 2, 0, 1)
	if got := s.consumeInShareGroup("workers", "orders", 1); !slices.Equal(got, []string{valueAt(0)}) {
		t.Errorf("the share group gets %d records, want only the new one", len(got))
	}

	s.StartBrokers(s.Brokers[0])
	s.AwaitInSync()
	if replicas := s.detailOf("orders").Partitions[0].Replicas; len(replicas) != 3 {
		t.Errorf("the replicas are %v", replicas)
	}
	s.awaitDeleted()
}

func TestUndeleteUnderAnotherNameLeavesTheRecreatedTopicAlone(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 1, testcluster.WithTopic("orders", 2))
	s.fill("orders", 0, 0, 20)
	s.commitOffset("billing", "orders", 12)
	s.dropTopic("orders")
	s.CreateTopic("orders", 1)
	s.wantOffset("billing", "orders", -1)
	s.Produce("orders", 0, "new")
	s.commitOffset("billing", "orders", 1)

	q := undeleteOf("orders")
	s.rejectsUndelete(q, "`kctl topic undelete "+s.deletedTopics("orders").Topics[0].ID+"`. Or use --as")
	q.As = "old"
	s.undelete(q)
	s.checkFilled("old", 0, 0, 20)
	s.wantOffset("billing", "old", 12)
	s.wantOffset("billing", "orders", 1)
	s.wantValues("orders", "new")
	s.Brokers[0].Restart()
	s.wantOffset("billing", "old", 12)
	s.awaitDeleted()
}

// The consumer would skip the records that it has not read if its offset were missing for a moment.
func TestRunningConsumerContinuesAfterAnUndelete(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 3, testcluster.WithTopic("orders", 1))
	s.fill("orders", 0, 0, 100)
	s.commitOffset("billing", "orders", 40)
	s.dropTopic("orders")
	consumer := s.NewClient(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.MetadataMinAge(20*time.Millisecond),
		kgo.MetadataMaxAge(50*time.Millisecond))
	s.Eventually(func() error {
		member, _ := consumer.GroupMetadata()
		return testkit.ErrorUnless(member == "", "the consumer has joined without a topic")
	})

	// Ingestion is blocked, so that the consumer joins while the topic is incomplete.
	hold := make(chan struct{})
	release := sync.OnceFunc(func() { close(hold) })
	defer release()
	for _, b := range s.Brokers {
		b.FaultyFS.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpWrite && strings.Contains(op.Path, "/orders-0/0") && strings.HasSuffix(op.Path, ".log") {
				<-hold
			}
			return nil
		})
	}
	plan, err := s.startUndelete(undeleteOf("orders"))
	s.Must(err)
	s.Eventually(func() error {
		q := kmsg.NewPtrListOffsetsRequest()
		q.Topics = []kmsg.ListOffsetsRequestTopic{{
			Topic:      "orders",
			Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: logEnd}},
		}}
		leader := s.detailOf("orders").Partitions[0].Leader
		a, err := q.RequestWith(s.Ctx(), s.Client.Broker(int(leader)))
		if err != nil {
			return err
		}
		err = kerr.ErrorForCode(a.Topics[0].Partitions[0].ErrorCode)
		member, _ := consumer.GroupMetadata()
		return testkit.ErrorUnless(member != "" && kerr.IsRetriable(err), "member %q; the end of the log: %v", member, err)
	})
	release()
	s.restoreEnds(plan.ID, kctlmsg.RestoreDone)
	for next, ctx := int64(40), s.Ctx(); next < 100; s.Must(ctx.Err()) {
		for r := range consumer.PollFetches(ctx).RecordsAll() {
			if r.Offset != next {
				t.Fatalf("the consumer gets offset %d, want %d", r.Offset, next)
			}
			next++
		}
	}
}

// A consumer that knows topics only by name would continue at its position in the other topic.
func TestUndeleteWaitsForTheConsumersOfARecreatedTopic(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 1, testcluster.WithTopic("orders", 1))
	s.fill("orders", 0, 0, 100)
	s.dropTopic("orders")
	q := kctlmsg.UndeleteRequest{ID: "first", Topic: s.deletedTopic("orders")}
	s.CreateTopic("orders", 1)
	s.Produce("orders", 0, "new")
	consumer := s.NewClient(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.MetadataMinAge(time.Hour),
		kgo.MetadataMaxAge(time.Hour))
	s.Must(consumer.PollFetches(s.Ctx()).Err())
	s.dropTopic("orders")
	s.Eventually(func() error {
		a, err := kctlmsg.UndeleteTopic.Call(s.Ctx(), s.Client.SeedBrokers()[0], q)
		if !a.InProgress() {
			t.Fatalf("the restore has not waited: %+v, %v", a, err)
		}
		return testkit.ErrorUnless(strings.Contains(a.Waiting, "waiting for consumers"), "the restore is %s", a.Waiting)
	})
	consumer.Close()
	s.restoreEnds(q.ID, kctlmsg.RestoreDone)
	s.checkFilled("orders", 0, 0, 100)
}

func TestUndeleteEndsTheTransactionsThatWereOpen(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 3, testcluster.WithTopic("orders", 1))
	begin := func(value string) *kgo.Client {
		c := s.NewClient(kgo.TransactionalID(value), kgo.TransactionTimeout(10*time.Minute))
		s.Must(c.BeginTransaction())
		s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: "orders", Value: []byte(value)}).FirstErr())
		return c
	}
	s.Must(begin("committed before").EndTransaction(s.Ctx(), kgo.TryCommit))
	s.Must(begin("aborted before").EndTransaction(s.Ctx(), kgo.TryAbort))
	commits, aborts, stays := begin("committed after"), begin("aborted after"), begin("still open")
	s.commitOffset("with an offset", "orders", 1)
	s.leaveOpen("orders", "with an offset", 5)
	s.dropTopic("orders")
	s.Must(commits.EndTransaction(s.Ctx(), kgo.TryCommit))
	s.Must(aborts.EndTransaction(s.Ctx(), kgo.TryAbort))
	for _, b := range s.Brokers {
		b.Restart()
		s.AwaitInSync()
	}

	s.wantNote(s.undelete(undeleteOf("orders")).Notes, "aborts 2 transactions")
	s.wantValues("orders", "committed before", "committed after")
	s.wantOffset("with an offset", "orders", 1)
	if err := stays.EndTransaction(s.Ctx(), kgo.TryCommit); err == nil {
		t.Error("a transaction was committed although its records were aborted")
	}
}

func TestUndeleteRestoresACompactedTopicWithItsGaps(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 3, testcluster.WithSettings("log.cleaner.backoff.ms=20"),
		testcluster.WithTopic("state", 1, "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0"))
	s.Produce("state", 0, "a", "b", "a", "a", "c")
	s.Eventually(func() error {
		s.Produce("state", 0, "z")
		got := s.Read("state", 0, 3)
		return testkit.ErrorUnless(slices.Equal(got, []string{"1:b", "3:a", "4:c"}), "the topic begins with %q", got)
	})
	end := s.offset("state", 0, logEnd)
	s.dropTopic("state")
	s.undelete(undeleteOf("state"))
	if got := s.Read("state", 0, 3); !slices.Equal(got, []string{"1:b", "3:a", "4:c"}) {
		t.Errorf("the restored topic begins with %q", got)
	}
	s.awaitOffset("state", 0, logEnd, end)
}

func TestUndeleteChecksEveryLogBeforeItChangesAnything(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 3, testcluster.WithTopic("one", 1), testcluster.WithTopic("all", 2))
	s.fill("one", 0, 0, 50)
	s.fill("all", 0, 0, 50)
	s.fill("all", 1, 0, 50)
	leader := s.Brokers[s.detailOf("one").Partitions[0].Leader-1]
	s.dropTopic("one")
	s.dropTopic("all")
	s.awaitDeleted("all", "one")
	s.corruptRetained(leader, "one-0")
	for _, b := range s.Brokers {
		s.corruptRetained(b, "all-1")
	}

	s.undelete(undeleteOf("one"))
	s.checkFilled("one", 0, 0, 50)

	q := undeleteOf("all")
	s.rejectsUndelete(q, "partition 1: ")
	s.rejectsUndelete(q, "partition 1: ") // the first check has not truncated the log
	q.Partial = true
	s.wantNote(s.undelete(q).Notes, "Records may be missing in partition 1")
	s.checkFilled("all", 0, 0, 50)
	s.awaitDeleted("all") // a partial restore keeps its source
}

func TestUndeleteDoesNotTrustAReplicaThatWasOutOfSync(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 3, testcluster.WithTopic("orders", 1))
	s.fill("orders", 0, 0, 10)
	behind := s.Brokers[2]
	behind.Stop()
	s.fill("orders", 0, 10, 20)
	s.dropTopic("orders")
	behind.Restart()
	s.Eventually(func() error {
		return testkit.ErrorUnless(len(retainedSegments(behind, "orders-0.")) > 0, "not retained")
	})
	for _, b := range s.Brokers[:2] {
		s.corruptRetained(b, "orders-0")
	}
	s.rejectsUndelete(undeleteOf("orders"), "cannot be restored completely")
	q := undeleteOf("orders")
	q.Partial = true
	s.undelete(q)
	s.checkFilled("orders", 0, 0, 10)
}

func TestUndeleteOfATieredTopicPointsToTheStore(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.WithSettings("karst.store.sweep.interval.ms=200"))
	s.CreateTopic("local", 1, tiered)
	s.CreateTopic("remote", 1, tiered, keepsNone)
	s.fill("local", 0, 0, 50)
	s.fill("remote", 0, 0, 50)
	s.awaitArchived("local", 0, 50)
	s.awaitTiered("remote", 0, 50)
	s.dropTopic("local")
	s.dropTopic("remote")

	s.undelete(undeleteOf("local"))
	s.checkFilled("local", 0, 0, 50)
	s.rejectsUndelete(undeleteOf("remote"), "`kctl backup restore --topic remote --partial`")
	s.Eventually(func() error { // the backup for the deletion is written in the background
		_, err := s.startRestore(kctlmsg.RestoreRequest{Topic: "remote", Partial: true, DryRun: true})
		return err
	})
	s.restore(kctlmsg.RestoreRequest{Topic: "remote", Partial: true})
	s.checkFilled("remote", 0, 0, 50)
}

func TestDeletedTopicExpires(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 1, testcluster.WithTopic("old", 1), testcluster.WithTopic("new", 1))
	s.Produce("old", 0, "a")
	s.Produce("new", 0, "a")
	s.dropTopic("old")
	s.Brokers[0].Restart()
	s.awaitDeleted("old")
	s.AlterConfigs("", "karst.delete.grace=500")
	s.dropTopic("new")
	s.awaitDeleted()
	if left := retainedSegments(s.Brokers[0], ""); len(left) > 0 {
		t.Errorf("these files are left: %q", left)
	}
}

func TestEmptyTopicsAreNotRetained(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 3, testcluster.WithTopic("replicated", 2), testcluster.WithTopic("trimmed", 1))
	for _, topic := range []string{"spread", "sparse"} {
		_, err := s.Admin.CreateTopic(s.Ctx(), 3, 1, nil, topic)
		s.Must(err)
	}
	s.AwaitLatestMetadata()
	s.Produce("sparse", 0, "a")
	s.Produce("trimmed", 0, "a")
	s.dropBelow("trimmed", 0, 1)
	for _, topic := range []string{"replicated", "trimmed", "spread", "sparse"} {
		s.dropTopic(topic)
	}
	s.awaitDeleted("sparse")
	s.undelete(undeleteOf("sparse")) // its empty partitions do not count as lost
	s.wantValues("sparse", "a")
	for _, b := range s.Brokers {
		s.Eventually(func() error {
			left := retainedSegments(b, "")
			return testkit.ErrorUnless(len(left) == 0, "these files are left: %q", left)
		})
	}
}

// write produces about that many MiB to partition 0, and fails if a write is rejected even once.
func (s *testCluster) write(topic string, mebibytes int) {
	s.T.Helper()
	c := s.NewClient(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordRetries(0))
	defer c.Close()
	for range 4 * mebibytes {
		s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: topic, Value: make([]byte, 256<<10)}).FirstErr())
	}
}

// noDiskWarnings is a log writer that fails the test when a broker logs a disk warning.
type noDiskWarnings struct{ t *testing.T }

func (l noDiskWarnings) Write(line []byte) (int, error) {
	if text := string(line); !strings.Contains(text, "level=INFO") && strings.Contains(text, "disk") {
		l.t.Error(text)
	}
	return len(line), nil
}

func TestDeletedTopicsAreEvictedBeforeAWriteFails(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithoutStore(t, 1, testcluster.WithLogWriter(noDiskWarnings{t}), func(b *testcluster.Broker) { b.Disk.SetCapacity(200 << 20) },
		testcluster.WithTopic("first", 1), testcluster.WithTopic("second", 1), testcluster.WithTopic("live", 1))
	s.write("first", 30)
	s.dropTopic("first")
	s.write("second", 70)
	s.dropTopic("second")
	s.awaitDeleted("first", "second")
	s.write("live", 65)
	s.awaitDeleted("second")
	s.rejectsUndelete(undeleteOf("second"), "disk space")
	s.write("live", 70)
	s.awaitDeleted()
}

func TestPurgeLeavesNoRecordOnAnyDisk(t *testing.T) {
	testkit.SlowParallel(t)
	const secret = "a personal detail"
	s := startWithoutStore(t, 3, testcluster.WithTopic("people", 4), testcluster.WithTopic("other", 1))
	for i := range int32(40) {
		s.Produce("people", i%4, fmt.Sprint(secret, i))
	}
	s.Produce("other", 0, "kept")
	s.dropTopic("people")
	s.dropTopic("other")
	people := s.deletedTopic("people")
	purge := func(ref kctlmsg.TopicRef) (kctlmsg.PurgeResponse, error) {
		return callController(s, kctlmsg.PurgeDeletedTopics, kctlmsg.PurgeRequest{Topics: []kctlmsg.TopicRef{ref}})
	}

	if a, _ := purge(kctlmsg.TopicRef{Name: "other", ID: people.ID}); len(a.Unresponsive) != 3 {
		t.Errorf("a purge under the name of another topic: %+v", a)
	}
	s.AlterConfigs("", "karst.topic.protected=peo.*")
	if a, _ := purge(people); a.Code != kerr.PolicyViolation.Code {
		t.Errorf("the purge of a protected topic: %+v", a)
	}
	s.AlterConfigs("", "karst.topic.protected")
	s.awaitDeleted("other", "people")

	s.Brokers[2].Stop()
	if a, err := purge(people); err != nil || len(a.Unresponsive) != 1 || len(s.filesWith(secret)) == 0 {
		t.Errorf("a purge while a broker is down: %+v, %v", a, err)
	}
	grace, err := callController(s, kctlmsg.ListDeletedTopics, kctlmsg.ListDeletedTopicsRequest{GraceOnly: true})
	if err != nil || len(grace.Unresponsive) > 0 || len(grace.Topics) > 0 {
		t.Errorf("a request for the grace period has asked the other brokers: %+v, %v", grace, err)
	}
	s.Brokers[2].Restart()
	s.awaitDeleted("other", "people")
	if a, err := purge(people); err != nil || len(a.Unresponsive) > 0 {
		t.Fatalf("%+v, %v", a, err)
	}
	if left := s.filesWith(secret); len(left) > 0 {
		t.Errorf("the records are still in %q", left)
	}
	s.awaitDeleted("other")
}
