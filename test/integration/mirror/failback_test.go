package mirror_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// end ends a mirror with a cutover or a failover, and waits until its topics accept writes.
func (s *site) end(name string, action kctlmsg.MirrorAction, deletions kctlmsg.PendingDeletionPolicy) kctlmsg.ChangeMirrorResponse {
	s.T.Helper()
	reply := s.try(kctlmsg.ChangeMirrorRequest{Name: name, Action: action, Deletions: deletions})
	s.Must(reply.Err())
	s.awaitState(name, kctlmsg.MirrorStateStopped)
	return reply
}

func (s *site) deleteTopic(topic string) {
	s.T.Helper()
	_, err := s.Admin.DeleteTopic(s.Ctx(), topic)
	s.Must(err)
	s.awaitKnown(topic, false)
	s.Client = s.NewClient() // the old one remembers the topic's id
}

func TestFailbackRestoresRecordsThatAFailoverPreserved(t *testing.T) {
	testkit.SlowParallel(t)
	main, standby := startSite(t, 1, testcluster.WithTopic("all", 1), testcluster.WithTopic("part", 1)), startSite(t, 1)
	standby.create("main", main)
	for topic, to := range map[string]int64{"all": 3, "part": 1} {
		main.Produce(topic, 0, "a", "b", "c")
		standby.awaitEnd("main", topic, 0, 3)
		main.trim(topic, to)
	}
	standby.end("main", kctlmsg.MirrorActionFailover, "")

	main.create("standby", standby)
	main.await("standby", "the older records", func(m kctlmsg.Mirror) bool { return m.LagRecords == 4 })
	main.awaitOffsets("part", 1, 3)
	main.change("standby", kctlmsg.MirrorActionRecover)
	main.await("standby", "no lag", func(m kctlmsg.Mirror) bool { return m.LagRecords == 0 })
	main.wantRecords("all", 0, "0:a", "1:b", "2:c")
	main.end("standby", kctlmsg.MirrorActionCutover, "")
	main.wantRecords("part", 0, "0:a", "1:b", "2:c")
}

// The primary has compacted a value away because of a later one, which the failback discards.
func TestFailbackRestoresAValueCompactedAwayByADiscardedOne(t *testing.T) {
	testkit.SlowParallel(t)
	// A leader that has not compacted cannot know that its followers have not either.
	for name, leaderCompacts := range map[string]bool{"the leader has compacted": true, "the policy was in force": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cleaner := map[bool]string{true: "log.cleaner.backoff.ms=5", false: "log.cleaner.backoff.ms=3600000"}
			main := startSite(t, 1, testcluster.WithSettings(cleaner[leaderCompacts]))
			standby := startSite(t, 1, testcluster.WithSettings(cleaner[false]))
			main.CreateTopic("table", 1, "cleanup.policy=compact", "segment.ms=50", "min.cleanable.dirty.ratio=0")
			stamp := time.Now()
			put := func(s *site, key string) {
				stamp = stamp.Add(time.Second) // gives each record a segment
				r := &kgo.Record{Topic: "table", Key: []byte(key), Value: []byte("v"), Timestamp: stamp}
				s.Must(s.Client.ProduceSync(s.Ctx(), r).FirstErr())
			}
			put(main, "k")
			put(main, "other")
			standby.create("main", main)
			standby.awaitEnd("main", "table", 0, 2)
			standby.end("main", kctlmsg.MirrorActionFailover, "")
			standby.AlterConfigs("table", "cleanup.policy=delete")
			put(standby, "end")
			put(main, "k")
			put(main, "end")
			if leaderCompacts {
				testkit.Eventually(t, "the compaction", func() bool { return main.keysBelow("table") == "other k" })
				main.AlterConfigs("table", "cleanup.policy=delete")
			}

			main.create("old", standby)
			main.awaitState("old", kctlmsg.MirrorStateFailed)
			loss := main.recoverOne()
			main.awaitEnd("old", "table", 0, 3)
			if keys := main.keysBelow("table"); keys != "k other" || !loss.FromScratch {
				t.Errorf("after %+v the keys are %q", loss, keys)
			}
		})
	}
}

func TestFailbackAbortsTheTransactionsThatTheFailoverAborted(t *testing.T) {
	testkit.SlowParallel(t)
	main, standby := startSite(t, 1, testcluster.WithTopic("orders", 1)), startSite(t, 1)
	open := main.NewClient(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	main.Must(open.BeginTransaction())
	main.Must(open.ProduceSync(main.Ctx(), &kgo.Record{Topic: "orders", Value: []byte("aborted")}).FirstErr())
	standby.create("main", main)
	standby.awaitEnd("main", "orders", 0, 1)
	standby.end("main", kctlmsg.MirrorActionFailover, "")

	main.create("standby", standby)
	main.end("standby", kctlmsg.MirrorActionCutover, "")
	if err := open.EndTransaction(main.Ctx(), kgo.TryCommit); err == nil {
		t.Error("the producer has committed a transaction whose record is aborted")
	}
}

func TestFailbackOfATopicWithMorePartitionsWorksAfterTheSuggestedFix(t *testing.T) {
	testkit.SlowParallel(t)
	main, standby := startSite(t, 1, testcluster.WithTopic("orders", 1)), startSite(t, 1)
	main.Produce("orders", 0, "a")
	standby.create("main", main)
	standby.awaitEnd("main", "orders", 0, 1)
	standby.end("main", kctlmsg.MirrorActionFailover, "")
	_, err := main.Admin.UpdatePartitions(main.Ctx(), 2, "orders")
	main.Must(err)

	const advice = "run `kctl topic add-partitions orders --to 2` against the source"
	if err := main.tryCreate("standby", standby, false).Err(); !strings.Contains(fmt.Sprint(err), advice) {
		t.Fatalf("the mirror's creation ends with %v", err)
	}
	_, err = standby.Admin.UpdatePartitions(standby.Ctx(), 2, "orders")
	standby.Must(err)
	main.create("standby", standby)
	main.end("standby", kctlmsg.MirrorActionCutover, "")
	main.wantRecords("orders", 0, "0:a")
}

func TestFailbackKeepsTheHistoryOfThePrimary(t *testing.T) {
	testkit.SlowParallel(t)
	quick := testcluster.WithSettings("log.retention.check.interval.ms=50")
	main, standby := startSite(t, 1, quick), startSite(t, 1, quick)
	main.CreateTopic("ledger", 1, "retention.ms=-1")
	main.produceYearOld("ledger")
	standby.create("main", main, "topic.properties.exclude=retention.*")
	standby.awaitEnd("main", "ledger", 0, 1)
	standby.awaitRetention()
	standby.awaitOffsets("ledger", 0, 1) // without its own retention, the mirror topic keeps everything
	standby.AlterConfigs("ledger", "retention.ms=604800000")
	standby.awaitOffsets("ledger", 1, 1)
	main.Produce("ledger", 0, "new")
	standby.awaitEnd("main", "ledger", 0, 2)
	if notes := standby.end("main", kctlmsg.MirrorActionCutover, "").Notes; !mentions(notes, "is missing the source's offsets") {
		t.Errorf("the cut-over to the standby says %+v", notes)
	}

	if plan := main.create("standby", standby); !mentions(plan.Skipped, "keeps the longer retention") {
		t.Errorf("the plan says %+v", plan.Skipped)
	}
	reply := main.end("standby", kctlmsg.MirrorActionCutover, kctlmsg.PendingDeletionApply)
	if len(reply.Deletions) > 0 || !mentions(reply.Notes, "retains offsets from 0 up to 1") {
		t.Errorf("the cut-over says %+v", reply)
	}
	main.awaitRetention()
	main.awaitSetting("ledger", "retention.ms", "-1")
	main.wantRecords("ledger", 0, "0:old", "1:new")
}

func TestCutoverListsDeletionsAndEmptiesNothingWithoutConfirmation(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithTopic("emptied", 1), testcluster.WithTopic("trimmed", 1))
	keeps, follows := startSite(t, 1), startSite(t, 1)
	for _, local := range []*site{keeps, follows} {
		local.create("old", source)
	}
	for _, topic := range []string{"emptied", "trimmed"} {
		source.Produce(topic, 0, "a", "b")
		keeps.awaitEnd("old", topic, 0, 2)
		follows.awaitEnd("old", topic, 0, 2)
	}
	source.trim("emptied", 2)
	source.trim("trimmed", 1)
	source.AlterConfigs("trimmed", "retention.ms=3600000")
	want := []kctlmsg.MirrorDeletion{
		{Topic: "emptied", To: 2, Empties: true},
		{Topic: "trimmed", Setting: "retention.ms", Value: "3600000", Partition: -1},
		{Topic: "trimmed", To: 1},
	}
	rejected := follows.try(kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionCutover})
	if !strings.Contains(rejected.Reason, "--yes") || !slices.Equal(rejected.Deletions, want) {
		t.Fatalf("%+v", rejected)
	}
	follows.end("old", kctlmsg.MirrorActionCutover, kctlmsg.PendingDeletionApply)
	follows.awaitOffsets("emptied", 2, 2)
	follows.awaitSetting("trimmed", "retention.ms", "3600000")
	keeps.end("old", kctlmsg.MirrorActionCutover, kctlmsg.PendingDeletionDiscard)
	keeps.wantRecords("emptied", 0, "0:a", "1:b")
	keeps.awaitSetting("trimmed", "retention.ms", "604800000")

	source.CreateTopic("forgotten", 1)
	keeps.await("old", "the late topic", func(m kctlmsg.Mirror) bool {
		return slices.Equal(m.LateTopics, []string{"forgotten"})
	})
}

func TestCutoverWaitsForRecordsCoveredByARaisedRetention(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithSettings("log.retention.check.interval.ms=3600000"), testcluster.WithTopic("t", 1))
	local := startSite(t, 1, testcluster.WithSettings("log.retention.check.interval.ms=50"))
	source.produceYearOld("t")
	local.create("old", source)
	local.awaitEnd("old", "t", 0, 1)
	local.awaitRetention()
	local.awaitOffsets("t", 1, 1)
	source.AlterConfigs("t", "retention.ms=-1")
	local.awaitSetting("t", "retention.ms", "-1")
	local.change("old", kctlmsg.MirrorActionCutover)
	local.await("old", "the reason to wait", func(m kctlmsg.Mirror) bool {
		return m.LagRecords == 1 && mentions(m.Waiting, "kctl mirror recover old")
	})
	local.change("old", kctlmsg.MirrorActionRecover)
	local.awaitState("old", kctlmsg.MirrorStateStopped)
	local.wantRecords("t", 0, "0:old")
}

func TestTopicsThatTheLiveSiteHasDeletedDoNotComeBack(t *testing.T) {
	testkit.SlowParallel(t)
	main, standby := startSite(t, 1, testcluster.WithTopic("deleted", 1), testcluster.WithTopic("replaced", 1)), startSite(t, 1)
	main.Produce("replaced", 0, "a", "b")
	main.commitAt("g", "replaced", 2)
	main.AlterConfigs("replaced", "min.insync.replicas=1")
	standby.create("main", main)
	standby.end("main", kctlmsg.MirrorActionCutover, "")
	standby.change("main", kctlmsg.MirrorActionDelete) // the topics' origins remain after the mirror is deleted
	standby.deleteTopic("deleted")
	standby.deleteTopic("replaced")
	standby.CreateTopic("replaced", 1)
	standby.Produce("replaced", 0, "x", "y", "z")

	main.create("standby", standby)
	reply := main.try(kctlmsg.ChangeMirrorRequest{Name: "standby", Action: kctlmsg.MirrorActionCutover})
	if reply.Err() == nil {
		t.Fatalf("the cut-over keeps deleted topics: %+v", reply)
	}
	main.deleteTopic("deleted")
	main.change("standby", kctlmsg.MirrorActionRecover)
	main.end("standby", kctlmsg.MirrorActionCutover, "")
	main.wantRecords("replaced", 0, "0:x", "1:y", "2:z")
	if now := topicOf(main.status("standby"), "replaced"); now.ID != now.SourceID {
		t.Errorf("the sites have different ids: %+v", now)
	}
	if o := main.committedOffset("g", "replaced"); o.At != -1 {
		t.Errorf("the group keeps the offset %d of the deleted topic", o.At)
	}
	standby.create("main", main)
}

func TestTopicsAreNotMirroredBackToTheirOrigin(t *testing.T) {
	t.Parallel()
	east, west := startSite(t, 1, testcluster.WithTopic("e", 1)), startSite(t, 1, testcluster.WithTopic("w", 1))
	west.create("east", east)
	west.awaitEnd("east", "e", 0, 0)
	if plan := east.create("west", west); len(plan.Topics) != 1 || !mentions(plan.Skipped, "still mirroring them") {
		t.Fatalf("the plan: %+v", plan)
	}
	east.Produce("e", 0, "a")
	west.CreateTopic("later", 1)
	east.awaitEnd("west", "later", 0, 0)
	west.awaitEnd("east", "e", 0, 1)
	if m := west.status("east"); len(m.Topics) != 1 || strings.Contains(fmt.Sprint(m.Skipped), "cannot be copied") {
		t.Errorf("%+v", m)
	}
}
